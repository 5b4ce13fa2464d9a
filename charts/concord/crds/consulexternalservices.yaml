# Generated from the operator's Rust types by `cargo xtask crds`. Do not edit.
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: consulexternalservices.concord.dev
spec:
  group: concord.dev
  names:
    categories:
    - consul
    kind: ConsulExternalService
    plural: consulexternalservices
    singular: consulexternalservice
  scope: Namespaced
  versions:
  - additionalPrinterColumns:
    - jsonPath: .spec.service
      name: Service
      type: string
    - jsonPath: .spec.address
      name: Address
      type: string
    - jsonPath: .status.conditions[?(@.type=='Ready')].status
      name: Ready
      type: string
    - jsonPath: .status.conditions[?(@.type=='Ready')].reason
      name: Reason
      type: string
    - jsonPath: .metadata.creationTimestamp
      name: Age
      type: date
    name: v1alpha1
    schema:
      openAPIV3Schema:
        description: An instance of a service without an agent, such as a managed database.
        properties:
          spec:
            description: Instance of a service outside of the cluster.
            properties:
              address:
                description: IP address or host name.
                maxLength: 253
                pattern: ^[A-Za-z0-9_.:-]+$
                type: string
              check:
                description: Health check. Without one, the instance always counts as healthy.
                nullable: true
                properties:
                  interval:
                    default: 10s
                    description: Interval between runs; at least a second.
                    maxLength: 32
                    pattern: ^([0-9]{1,7}(ms|s|m|h))+$
                    type: string
                  path:
                    description: For HTTP, the path; for gRPC, a slash and the name of the service.
                    maxLength: 1024
                    nullable: true
                    pattern: ^/
                    type: string
                  port:
                    description: Port to check; defaults to the port of the instance.
                    format: uint16
                    maximum: 65535.0
                    minimum: 1.0
                    nullable: true
                    type: integer
                  protocol:
                    default: TCP
                    description: Protocol.
                    enum:
                    - TCP
                    - HTTP
                    - GRPC
                    type: string
                  timeout:
                    default: 5s
                    description: Timeout of one run; at most a minute.
                    maxLength: 32
                    pattern: ^([0-9]{1,7}(ms|s|m|h))+$
                    type: string
                  tls:
                    default: false
                    description: Uses TLS, and verifies the certificate.
                    type: boolean
                  tlsServerName:
                    description: Expected name in the certificate; defaults to the address.
                    nullable: true
                    type: string
                type: object
              cluster:
                description: Cluster.
                properties:
                  address:
                    description: URL of an agent of another cluster, such as `http://consul.example:8500`.
                    nullable: true
                    pattern: ^https?://[^/\s]+$
                    type: string
                  name:
                    description: Name of a `ConsulCluster`.
                    minLength: 1
                    nullable: true
                    pattern: ^[a-z0-9][a-z0-9.-]*$
                    type: string
                  namespace:
                    description: |-
                      Namespace of the `ConsulCluster`. If this resource is in another namespace, it can only
                      concern what the cluster delegates to its namespace, with `spec.teams` or `spec.mesh`.
                    maxLength: 63
                    minLength: 1
                    nullable: true
                    pattern: ^[a-z0-9-]+$
                    type: string
                  token:
                    description: ACL token. Defaults to a token of the `ConsulCluster` with all permissions.
                    nullable: true
                    properties:
                      key:
                        description: Key of the entry.
                        minLength: 1
                        type: string
                      name:
                        description: Name of the object.
                        minLength: 1
                        type: string
                    required:
                    - key
                    - name
                    type: object
                type: object
                x-kubernetes-validations:
                - message: spec.cluster needs one of name (of a ConsulCluster) and address
                  rule: has(self.name) != has(self.address)
                - message: spec.cluster.name cannot be changed
                  rule: has(self.name) == has(oldSelf.name) && (!has(self.name) || self.name == oldSelf.name)
                - message: spec.cluster.namespace cannot be set with address or token
                  rule: '!has(self.__namespace__) || !has(self.address) && !has(self.token)'
                - message: spec.cluster.namespace cannot be changed
                  rule: has(self.__namespace__) == has(oldSelf.__namespace__) && (!has(self.__namespace__) || self.__namespace__ == oldSelf.__namespace__)
              management:
                default:
                  deletion: Delete
                  takeOver: false
                  repairSeconds: 30
                description: Options for the synchronization.
                properties:
                  deletion:
                    default: Delete
                    description: Handling of the object in Consul when this resource is deleted.
                    enum:
                    - Delete
                    - Retain
                    type: string
                  repairSeconds:
                    default: 30
                    description: Interval in seconds at which changes made directly in Consul are reverted.
                    format: uint32
                    maximum: 86400.0
                    minimum: 1.0
                    type: integer
                  takeOver:
                    default: false
                    description: |-
                      Takes over what Consul has under this name already, although it is different. Without it,
                      such an object is left alone and the condition Ready says so.
                    type: boolean
                type: object
              meta:
                additionalProperties:
                  type: string
                description: Metadata of the instance.
                type: object
              port:
                description: Port.
                format: uint16
                maximum: 65535.0
                minimum: 1.0
                type: integer
              service:
                description: Name of the service. Resources with the same name are its instances.
                maxLength: 63
                pattern: ^[A-Za-z0-9_-]+$
                type: string
              tags:
                description: Tags.
                items:
                  type: string
                type: array
            required:
            - address
            - cluster
            - port
            - service
            type: object
            x-kubernetes-validations:
            - message: spec.service cannot be consul, which is the service of the servers
              rule: self.service.lowerAscii() != 'consul'
          status:
            description: Status of an object in Consul.
            nullable: true
            properties:
              conditions:
                default: []
                description: Condition Ready; for config entries and intentions also Effective.
                items:
                  description: Condition in the standard Kubernetes format.
                  properties:
                    lastTransitionTime:
                      default: ''
                      description: Time of the last status change, in RFC 3339 format.
                      type: string
                    message:
                      description: Message that explains the reason.
                      type: string
                    observedGeneration:
                      default: 0
                      description: Generation of the spec that this condition describes.
                      format: int64
                      type: integer
                    reason:
                      description: Reason, as a single word.
                      type: string
                    status:
                      description: '`True`, `False` or `Unknown`.'
                      type: string
                    type:
                      description: Type of the condition.
                      type: string
                  required:
                  - message
                  - reason
                  - status
                  - type
                  type: object
                type: array
              id:
                description: Consul's id of the object, where it has one.
                type: string
              modifyIndex:
                default: 0
                description: Consul's index of the object at the last comparison; 0 if this resource does not own it.
                format: uint64
                minimum: 0.0
                type: integer
              names:
                description: Names in Consul of the key, config entry or intention of a team.
                items:
                  type: string
                type: array
              observedGeneration:
                default: 0
                description: The generation of the spec that Consul has.
                format: int64
                type: integer
              storedForm:
                description: |-
                  Digest that recognizes a config entry which Consul stores in another form than declared, for
                  example with default values.
                nullable: true
                type: string
            type: object
        required:
        - spec
        title: ConsulExternalService
        type: object
    served: true
    storage: true
    subresources:
      status: {}
