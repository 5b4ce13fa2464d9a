# Generated from the operator's Rust types by `cargo xtask crds`. Do not edit.
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: consuloperations.concord.dev
spec:
  group: concord.dev
  names:
    categories:
    - consul
    kind: ConsulOperation
    plural: consuloperations
    singular: consuloperation
  scope: Namespaced
  versions:
  - additionalPrinterColumns:
    - jsonPath: .spec.action
      name: Action
      type: string
    - jsonPath: .spec.target
      name: Target
      type: string
    - jsonPath: .status.phase
      name: Phase
      type: string
    - jsonPath: .status.conditions[?(@.type=='Complete')].message
      name: Message
      type: string
    - jsonPath: .metadata.creationTimestamp
      name: Age
      type: date
    name: v1alpha1
    schema:
      openAPIV3Schema:
        description: Disruptive operation that runs once.
        properties:
          spec:
            description: One-time operation on a cluster.
            properties:
              action:
                description: Action to run.
                enum:
                - TransferLeader
                - RemovePeer
                - ForceLeave
                - Restart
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
                    description: Name of a `ConsulCluster` in the same namespace.
                    minLength: 1
                    nullable: true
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
                - message: spec.cluster needs one of name (of a ConsulCluster in this namespace) and address
                  rule: has(self.name) != has(self.address)
                - message: spec.cluster.name cannot be changed
                  rule: has(self.name) == has(oldSelf.name) && (!has(self.name) || self.name == oldSelf.name)
              confirm:
                description: Repeats the target as a confirmation, for `RemovePeer`.
                nullable: true
                type: string
              target:
                description: |-
                  Name of the server or node. Without it, `TransferLeader` selects the most suitable follower,
                  and `Restart` restarts all servers, one after the other.
                minLength: 1
                nullable: true
                type: string
              ttlSecondsAfterFinished:
                description: Time in seconds after which this object is deleted when it has finished. Defaults to never.
                format: uint32
                minimum: 0.0
                nullable: true
                type: integer
            required:
            - action
            - cluster
            type: object
            x-kubernetes-validations:
            - message: an operation is done once and cannot be changed; make another ConsulOperation
              rule: self == oldSelf
            - message: spec.target must name the server or node
              rule: '!(self.action in [''RemovePeer'', ''ForceLeave'']) || has(self.target)'
            - message: 'spec.confirm must repeat spec.target: a server that is removed does not come back by itself'
              rule: self.action != 'RemovePeer' || (has(self.confirm) && has(self.target) && self.confirm == self.target)
            - message: 'only the servers of a ConsulCluster can be restarted: give spec.cluster.name'
              rule: self.action != 'Restart' || has(self.cluster.name)
          status:
            description: Status of an operation.
            nullable: true
            properties:
              conditions:
                default: []
                description: Conditions Complete and Failed, as for a Job.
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
              finishedAt:
                description: End time, in RFC 3339 format.
                type: string
              leaderBefore:
                description: Leader at the start.
                type: string
              phase:
                default: ''
                description: 'Summary: Running, Succeeded or Failed.'
                type: string
              startedAt:
                description: Start time, in RFC 3339 format.
                type: string
              steps:
                default: []
                description: Steps in order. Each step is recorded before it starts.
                items:
                  description: Step of an operation.
                  properties:
                    time:
                      default: ''
                      description: Time, in RFC 3339 format.
                      type: string
                    what:
                      default: ''
                      description: Description.
                      type: string
                  type: object
                type: array
            type: object
        required:
        - spec
        title: ConsulOperation
        type: object
    served: true
    storage: true
    subresources:
      status: {}
