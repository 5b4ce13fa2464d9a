# Generated from the operator's Rust types by `cargo xtask crds`. Do not edit.
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: consulpeerings.concord.dev
spec:
  group: concord.dev
  names:
    categories:
    - consul
    kind: ConsulPeering
    plural: consulpeerings
    singular: consulpeering
  scope: Namespaced
  versions:
  - additionalPrinterColumns:
    - jsonPath: .status.conditions[?(@.type=='Ready')].status
      name: Ready
      type: string
    - jsonPath: .status.conditions[?(@.type=='Ready')].reason
      name: Reason
      type: string
    - jsonPath: .spec.role
      name: Role
      type: string
    - jsonPath: .status.importedServices
      name: Imported
      type: integer
    - jsonPath: .status.exportedServices
      name: Exported
      type: integer
    - jsonPath: .status.lastContact
      name: Contact
      type: date
    - jsonPath: .status.observedAt
      name: Observed
      priority: 1
      type: date
    - jsonPath: .metadata.creationTimestamp
      name: Age
      type: date
    name: v1alpha1
    schema:
      openAPIV3Schema:
        description: A link to another cluster. The name of the resource is the name of the peer.
        properties:
          spec:
            description: Link to another cluster. The name of the resource is the name of the peer.
            properties:
              cluster:
                description: Local cluster.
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
              clusterSet:
                description: |-
                  Shares Services with the peer through `ServiceExport` and `ServiceImport`. Needs a trusted
                  namespace.
                nullable: true
                properties:
                  endpointRanges:
                    description: Ranges in which the endpoints of the peer must be, such as `10.245.0.0/16`.
                    items:
                      pattern: ^[0-9a-fA-F:.]{2,45}/[0-9]{1,3}$
                      type: string
                    maxItems: 64
                    minItems: 1
                    type: array
                  namespaces:
                    description: |-
                      Namespaces whose Services are exported to the peer and imported from it. `*` selects all,
                      and `team-*` those with this prefix.
                    items:
                      pattern: ^[a-z0-9-]{0,62}[a-z0-9*]$
                      type: string
                    maxItems: 256
                    type: array
                  services:
                    description: |-
                      Services in the catalog of the peer, such as services on machines, that become imports. The
                      peer lists them in its `exported-services` entry.
                    items:
                      description: Service in the catalog of a peer that becomes a `ServiceImport`.
                      properties:
                        name:
                          description: Name of the import.
                          pattern: ^[a-z]([a-z0-9-]{0,61}[a-z0-9])?$
                          type: string
                        namespace:
                          description: Namespace of the import. It need not be in `namespaces`.
                          pattern: ^[a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?$
                          type: string
                        port:
                          description: Port of the import. It leads to the port of each instance.
                          format: int32
                          maximum: 65535.0
                          minimum: 1.0
                          type: integer
                        protocol:
                          default: TCP
                          description: Protocol of the port.
                          enum:
                          - TCP
                          - UDP
                          - SCTP
                          type: string
                        service:
                          description: Name of the service in the catalog. Defaults to `name`.
                          maxLength: 256
                          minLength: 1
                          nullable: true
                          type: string
                      required:
                      - name
                      - namespace
                      - port
                      type: object
                    maxItems: 1024
                    type: array
                    x-kubernetes-list-map-keys:
                    - namespace
                    - name
                    x-kubernetes-list-type: map
                required:
                - endpointRanges
                type: object
              deletion:
                default: Delete
                description: Handling of the peering in Consul when this resource is deleted.
                enum:
                - Delete
                - Retain
                type: string
              meta:
                additionalProperties:
                  type: string
                description: Metadata of the peering, such as `allowed-host-names`. Immutable.
                maxProperties: 32
                type: object
              role:
                description: Side of the link. Services can be shared in both directions. Immutable.
                enum:
                - Accept
                - Dial
                type: string
              token:
                description: |-
                  Secret with the peering token. With `Accept`, the operator creates it; delete it to get a
                  new token.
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
            required:
            - cluster
            - role
            - token
            type: object
            x-kubernetes-validations:
            - message: spec.role cannot be changed
              rule: self.role == oldSelf.role
            - message: spec.meta cannot be changed
              rule: has(self.meta) == has(oldSelf.meta) && (!has(self.meta) || self.meta == oldSelf.meta)
            - message: spec.clusterSet needs spec.cluster.name
              rule: '!has(self.clusterSet) || has(self.cluster.name)'
          status:
            description: Status of a link. If the local servers do not respond, the last observation stays.
            nullable: true
            properties:
              addresses:
                description: Addresses of the accepting cluster.
                items:
                  type: string
                type: array
              conditions:
                default: []
                description: Conditions. Ready is true while both clusters exchange their services.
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
                x-kubernetes-list-map-keys:
                - type
                x-kubernetes-list-type: map
              exportedServices:
                description: Number of services that the peer can see.
                format: uint32
                minimum: 0.0
                nullable: true
                type: integer
              id:
                description: ID of the peering in Consul. Unset if Consul has none that belongs to this resource.
                nullable: true
                type: string
              importedServices:
                description: Number of services from the peer.
                format: uint32
                minimum: 0.0
                nullable: true
                type: integer
              lastContact:
                description: Time of the last message from the peer.
                nullable: true
                type: string
              observedAt:
                description: Time at which the local servers reported the other fields.
                nullable: true
                type: string
              peerID:
                description: On the dialing side, the ID of the peering in the other cluster.
                nullable: true
                type: string
              state:
                description: State in Consul, such as `ACTIVE` or `FAILING`.
                nullable: true
                type: string
              tokenDigest:
                description: |-
                  SHA-256 digest of the token in the Secret, once it was issued or used. If the two sides
                  differ, the dialing one lacks the newest token.
                nullable: true
                type: string
            type: object
        required:
        - spec
        title: ConsulPeering
        type: object
        x-kubernetes-validations:
        - message: metadata.name must have at most 63 characters and no dot
          rule: size(self.metadata.name) <= 63 && !self.metadata.name.contains('.')
    served: true
    storage: true
    subresources:
      status: {}
