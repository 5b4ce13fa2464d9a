# Generated from the operator's Rust types by `cargo xtask crds`. Do not edit.
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: consulconfigentries.concord.dev
spec:
  group: concord.dev
  names:
    categories:
    - consul
    kind: ConsulConfigEntry
    plural: consulconfigentries
    singular: consulconfigentry
  scope: Namespaced
  versions:
  - additionalPrinterColumns:
    - jsonPath: .spec.kind
      name: Kind
      type: string
    - jsonPath: .spec.name
      name: Entry
      type: string
    - jsonPath: .status.conditions[?(@.type=='Ready')].status
      name: Ready
      type: string
    - jsonPath: .status.conditions[?(@.type=='Ready')].reason
      name: Reason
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
        description: A config entry of Consul.
        properties:
          spec:
            description: Config entry.
            properties:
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
              entry:
                default: {}
                description: Other fields of the entry, as in the documentation of Consul.
                type: object
                x-kubernetes-preserve-unknown-fields: true
              kind:
                description: Kind of the entry, such as `service-defaults`.
                pattern: ^[a-z]+(-[a-z]+)*$
                type: string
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
              name:
                description: Name of the entry; `global` for `proxy-defaults`.
                minLength: 1
                type: string
            required:
            - cluster
            - kind
            - name
            type: object
            x-kubernetes-validations:
            - message: spec.kind and spec.name cannot be changed; make another ConsulConfigEntry
              rule: self.kind == oldSelf.kind && self.name == oldSelf.name
            - message: the only entry of the kind proxy-defaults is named global
              rule: self.kind != 'proxy-defaults' || self.name == 'global'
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
        title: ConsulConfigEntry
        type: object
    served: true
    storage: true
    subresources:
      status: {}
