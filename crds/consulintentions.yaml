# Generated from the operator's Rust types by `cargo xtask crds`. Do not edit.
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: consulintentions.concord.dev
spec:
  group: concord.dev
  names:
    categories:
    - consul
    kind: ConsulIntention
    plural: consulintentions
    singular: consulintention
  scope: Namespaced
  versions:
  - additionalPrinterColumns:
    - jsonPath: .spec.source
      name: Source
      type: string
    - jsonPath: .spec.destination
      name: Destination
      type: string
    - jsonPath: .spec.action
      name: Action
      type: string
    - jsonPath: .status.conditions[?(@.type=='Ready')].status
      name: Ready
      type: string
    - jsonPath: .status.conditions[?(@.type=='Effective')].status
      name: Effective
      type: string
    - jsonPath: .status.conditions[?(@.type=='Effective')].reason
      name: Effect
      type: string
    - jsonPath: .metadata.creationTimestamp
      name: Age
      type: date
    name: v1alpha1
    schema:
      openAPIV3Schema:
        description: Permission for calls between services in the mesh.
        properties:
          spec:
            description: Intention between two services.
            properties:
              action:
                description: Action of an intention.
                enum:
                - allow
                - deny
                nullable: true
                type: string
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
              description:
                description: Description.
                type: string
              destination:
                description: Name of the destination service, or `*` for all.
                minLength: 1
                type: string
              dryRun:
                default: false
                description: |-
                  Denies nothing: proxies only count and log what the intention would change.
                  Setting it ends the enforcement of an existing intention.
                type: boolean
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
              permissions:
                default: []
                description: |-
                  Rules for HTTP requests, instead of an action. The first one that matches a request decides.
                  They need Envoy in front of the destination, whose protocol must be HTTP.
                items:
                  description: Rule for HTTP requests.
                  properties:
                    action:
                      description: Action for requests that match.
                      enum:
                      - allow
                      - deny
                      type: string
                    http:
                      default:
                        methods: []
                        headers: []
                      description: Requests that match. All requests by default.
                      properties:
                        headers:
                          default: []
                          description: Headers.
                          items:
                            description: Condition for a header. Without a value, the header must be present.
                            properties:
                              exact:
                                description: Value of the header.
                                nullable: true
                                type: string
                              invert:
                                default: false
                                description: Matches requests for which the condition is false.
                                type: boolean
                              name:
                                description: Name of the header.
                                type: string
                              regex:
                                description: Regular expression for the value.
                                nullable: true
                                type: string
                            required:
                            - name
                            type: object
                          type: array
                        methods:
                          default: []
                          description: Methods, such as `GET`. All by default.
                          items:
                            type: string
                          type: array
                        pathExact:
                          description: Path of the request.
                          nullable: true
                          type: string
                        pathPrefix:
                          description: Beginning of the path.
                          nullable: true
                          type: string
                        pathRegex:
                          description: Regular expression for the path.
                          nullable: true
                          type: string
                      type: object
                      x-kubernetes-validations:
                      - message: only one of pathExact, pathPrefix and pathRegex can be set
                        rule: '!(has(self.pathExact) && has(self.pathPrefix) || has(self.pathExact) && has(self.pathRegex) || has(self.pathPrefix) && has(self.pathRegex))'
                  required:
                  - action
                  type: object
                maxItems: 100
                type: array
              source:
                description: Name of the source service, or `*` for all.
                minLength: 1
                type: string
            required:
            - cluster
            - destination
            - source
            type: object
            x-kubernetes-validations:
            - message: an intention needs either spec.action or spec.permissions
              rule: has(self.action) != (size(self.permissions) > 0)
            - message: spec.source and spec.destination cannot be changed; make another ConsulIntention
              rule: self.source == oldSelf.source && self.destination == oldSelf.destination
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
        title: ConsulIntention
        type: object
    served: true
    storage: true
    subresources:
      status: {}
