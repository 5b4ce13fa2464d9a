# Generated from the operator's Rust types by `cargo xtask crds`. Do not edit.
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: consulclusters.concord.dev
spec:
  group: concord.dev
  names:
    categories:
    - consul
    kind: ConsulCluster
    plural: consulclusters
    shortNames:
    - cc
    singular: consulcluster
  scope: Namespaced
  versions:
  - additionalPrinterColumns:
    - jsonPath: .status.conditions[?(@.type=='Ready')].status
      name: Ready
      type: string
    - jsonPath: .status.serversReady
      name: Servers
      type: string
    - jsonPath: .status.leader
      name: Leader
      type: string
    - jsonPath: .status.failureTolerance
      name: Tolerance
      type: integer
    - jsonPath: .status.clientsReady
      name: Clients
      type: string
    - jsonPath: .status.version
      name: Version
      type: string
    - jsonPath: .status.phase
      name: Phase
      type: string
    - jsonPath: .status.certificatesExpire
      name: Certificates
      priority: 1
      type: date
    - jsonPath: .status.mesh.observedAt
      name: Mesh observed
      priority: 1
      type: date
    - jsonPath: .metadata.creationTimestamp
      name: Age
      type: date
    name: v1alpha1
    schema:
      openAPIV3Schema:
        description: 'A Consul-compatible cluster: servers that keep the data, and a client agent on each node.'
        properties:
          spec:
            default:
              image:
                pullPolicy: IfNotPresent
              datacenter: dc1
              domain: consul
              logLevel: info
              logJSON: false
              paused: false
              hibernate: false
              deletionPolicy: Retain
              inheritedMetadata: {}
              federation: {}
              server:
                replicas: 3
                allowEvenReplicas: false
                storage:
                  size: 10Gi
                  ephemeral: false
                  onScaleDown: Delete
                resources:
                  requests:
                    cpu: 100m
                    memory: 128Mi
                  limits:
                    memory: 512Mi
                spread: Preferred
                network: PodNetwork
                extraConfig: {}
                podTemplate: {}
              client:
                enabled: true
                network: PodNetwork
                data: Auto
                updateMaxUnavailable: 10%
                resources:
                  requests:
                    cpu: 20m
                    memory: 32Mi
                  limits:
                    memory: 256Mi
                tolerations:
                - operator: Exists
                extraConfig: {}
                podTemplate: {}
              services:
                http:
                  type: ClusterIP
              agentless:
                sharedServices: true
              dns:
                service:
                  enabled: true
                  type: ClusterIP
                coreDNS:
                  mode: Manual
                  namespace: kube-system
                  configMap: coredns
              gossip:
                encrypted: true
              tls:
                mode: OperatorManaged
                minVersion: TLSv1_2
                clusterDomain: cluster.local
                certificateDuration: 2160h
                authorityDuration: 43800h
              acl:
                defaultPolicy: deny
                anonymous: CatalogRead
              networkPolicy:
                enabled: false
              mesh:
                enabled: false
                cni:
                  enabled: true
                  binaryDirectory: /opt/cni/bin
                  configurationDirectory: /etc/cni/net.d
                envoyImage: docker.io/envoyproxy/envoy:distroless-v1.40.2
                delegation: Listed
                priorityClassName: system-node-critical
                resources: {}
                helperResources: {}
                podTemplate: {}
              update:
                strategy: Unsupervised
              disruption:
                enabled: true
                maxUnavailable: 1
              recovery:
                replaceLostServer: Auto
                replaceAfter: 5m
              metrics:
                monitor: Auto
            description: Consul-compatible cluster of servers, with a client agent on each node.
            properties:
              acl:
                default:
                  defaultPolicy: deny
                  anonymous: CatalogRead
                description: Access control.
                properties:
                  agentToken:
                    description: Your own token for the agents, a UUID. If the value changes, the operator rotates the token.
                    nullable: true
                    properties:
                      key:
                        description: Key in the Secret.
                        maxLength: 253
                        minLength: 1
                        type: string
                      name:
                        description: Name of the Secret.
                        maxLength: 253
                        minLength: 1
                        type: string
                    required:
                    - key
                    - name
                    type: object
                  anonymous:
                    default: CatalogRead
                    description: Additional permissions of requests without a token.
                    enum:
                    - None
                    - CatalogRead
                    - Applications
                    type: string
                  defaultPolicy:
                    default: deny
                    description: Policy for requests that no rule matches.
                    enum:
                    - deny
                    - allow
                    type: string
                  dnsToken:
                    description: |-
                      Token for DNS lookups; `{}` for one that reads all nodes and services. Without it, lookups
                      are anonymous.
                    nullable: true
                    properties:
                      secretRef:
                        description: Existing token with your own permissions, for example the token of a `ConsulACLToken`.
                        nullable: true
                        properties:
                          key:
                            description: Key in the Secret.
                            maxLength: 253
                            minLength: 1
                            type: string
                          name:
                            description: Name of the Secret.
                            maxLength: 253
                            minLength: 1
                            type: string
                        required:
                        - key
                        - name
                        type: object
                    type: object
                  enabled:
                    description: |-
                      Enables ACLs. The operator stores the initial management token in the Secret
                      `<name>-bootstrap-acl-token`. If unset, the operator sets it: true in a new cluster, while
                      one that has data or joins other agents keeps what they have.
                    type: boolean
                  managementToken:
                    description: Your own management token, a UUID. If the value changes, the operator rotates the token.
                    nullable: true
                    properties:
                      key:
                        description: Key in the Secret.
                        maxLength: 253
                        minLength: 1
                        type: string
                      name:
                        description: Name of the Secret.
                        maxLength: 253
                        minLength: 1
                        type: string
                    required:
                    - key
                    - name
                    type: object
                  onlyIfNew:
                    description: Refuses to enable ACLs in an existing cluster. Files that have them by default set this.
                    nullable: true
                    type: boolean
                type: object
                x-kubernetes-validations:
                - message: 'spec.acl.enabled cannot be taken back: everything would be open to everyone'
                  rule: '!has(oldSelf.enabled) || !oldSelf.enabled || !has(self.enabled) || self.enabled'
                - message: 'this cluster exists without ACLs, which cannot be turned off again: remove spec.acl.onlyIfNew to enable them, or set cluster.spec.acl.enabled in the values of the chart'
                  rule: '!has(oldSelf.enabled) || oldSelf.enabled || !has(self.enabled) || !self.enabled || !has(self.onlyIfNew) || !self.onlyIfNew'
                - message: 'tokens and anonymous: Applications need spec.acl.enabled'
                  rule: '!has(self.enabled) || self.enabled || !(has(self.managementToken) || has(self.agentToken) || has(self.dnsToken) || self.anonymous == ''Applications'')'
              agentless:
                default:
                  sharedServices: true
                description: Services without an agent.
                properties:
                  externalChecks:
                    description: |-
                      Lets the servers run the checks of external nodes, such as nodes of `ConsulExternalService`.
                      If unset, it is on unless the cluster began with a migration.
                    nullable: true
                    type: boolean
                  sharedServices:
                    default: true
                    description: |-
                      Stores the registrations that reach a server in the cluster, so that applications can use
                      the Service.
                    type: boolean
                type: object
              bootstrap:
                description: Initial state of the cluster.
                nullable: true
                properties:
                  fromBackup:
                    description: |-
                      Snapshot that a new cluster restores before it serves requests. It has no effect if the
                      volumes have data.
                    nullable: true
                    properties:
                      file:
                        description: File name of the snapshot.
                        pattern: ^[^/-][^/]*$
                        type: string
                      podTemplate:
                        description: Changes to that pod, such as the service account, node selector or tolerations.
                        properties:
                          metadata:
                            type: object
                            x-kubernetes-preserve-unknown-fields: true
                          spec:
                            type: object
                            x-kubernetes-preserve-unknown-fields: true
                        type: object
                      resources:
                        default: {}
                        description: Resource requests and limits of the pod that restores it.
                        properties:
                          limits:
                            additionalProperties:
                              x-kubernetes-preserve-unknown-fields: true
                            description: Limits.
                            type: object
                          requests:
                            additionalProperties:
                              x-kubernetes-preserve-unknown-fields: true
                            description: Requests.
                            type: object
                        type: object
                      store:
                        description: Location of the snapshot.
                        properties:
                          s3:
                            description: Bucket of Amazon S3 or a compatible store.
                            nullable: true
                            properties:
                              bucket:
                                description: Its name.
                                minLength: 1
                                type: string
                              credentials:
                                description: |-
                                  Secret with `AWS_ACCESS_KEY_ID` and `AWS_SECRET_ACCESS_KEY`. Without it, the pod's service
                                  account needs an IAM role: see `podTemplate.spec.serviceAccountName`.
                                minLength: 1
                                nullable: true
                                type: string
                              encrypt:
                                default: false
                                description: Enables server-side encryption.
                                type: boolean
                              endpoint:
                                description: URL of the store, such as `https://minio.example:9000`. Defaults to Amazon S3.
                                nullable: true
                                pattern: ^https?://[^/\s]+(/\S*)?$
                                type: string
                              prefix:
                                default: consul-snapshot
                                description: Prefix of the object names, without the slash at the end.
                                minLength: 1
                                type: string
                              region:
                                default: us-east-1
                                description: Region of the bucket.
                                minLength: 1
                                type: string
                            required:
                            - bucket
                            type: object
                          volume:
                            description: Persistent volume.
                            nullable: true
                            properties:
                              claim:
                                description: Name of the PersistentVolumeClaim.
                                minLength: 1
                                type: string
                              folder:
                                description: Directory in the volume, created if necessary. Defaults to the root of the volume.
                                pattern: ^([A-Za-z0-9_][A-Za-z0-9._-]*)?$
                                type: string
                            required:
                            - claim
                            type: object
                        type: object
                        x-kubernetes-validations:
                        - message: spec.store needs one of volume and s3
                          rule: has(self.volume) != has(self.s3)
                    required:
                    - file
                    - store
                    type: object
                type: object
              client:
                default:
                  enabled: true
                  network: PodNetwork
                  data: Auto
                  updateMaxUnavailable: 10%
                  resources:
                    requests:
                      cpu: 20m
                      memory: 32Mi
                    limits:
                      memory: 256Mi
                  tolerations:
                  - operator: Exists
                  extraConfig: {}
                  podTemplate: {}
                description: Client agents, one per node.
                properties:
                  data:
                    default: Auto
                    description: Storage for the services that are registered with the agent.
                    enum:
                    - Auto
                    - EmptyDir
                    - HostPath
                    type: string
                  enabled:
                    default: true
                    description: Runs a client agent on each node.
                    type: boolean
                  extraConfig:
                    default: {}
                    description: Additional settings for the client agents, in the format of the agent's configuration.
                    properties:
                      acl:
                        type: object
                        x-kubernetes-preserve-unknown-fields: true
                      acl_agent_token:
                        type: string
                      acl_datacenter:
                        type: string
                      acl_master_token:
                        type: string
                      acl_replication_token:
                        type: string
                      advertise_addr:
                        type: string
                      auto_reload_config:
                        type: boolean
                      bind_addr:
                        type: string
                      bootstrap:
                        type: boolean
                      bootstrap_expect:
                        type: integer
                      ca_file:
                        type: string
                      ca_path:
                        type: string
                      cert_file:
                        type: string
                      client_addr:
                        type: string
                      data_dir:
                        type: string
                      datacenter:
                        type: string
                      disable_keyring_file:
                        type: boolean
                      domain:
                        type: string
                      encrypt:
                        type: string
                      encrypt_also:
                        items:
                          type: string
                        type: array
                      key_file:
                        type: string
                      leave_on_terminate:
                        type: boolean
                      log_json:
                        type: boolean
                      log_level:
                        type: string
                      node_id:
                        type: string
                      node_id_from_name:
                        type: boolean
                      node_name:
                        type: string
                      ports:
                        type: object
                        x-kubernetes-preserve-unknown-fields: true
                      primary_datacenter:
                        type: string
                      recover_raft:
                        type: object
                        x-kubernetes-preserve-unknown-fields: true
                      recursors:
                        items:
                          type: string
                        type: array
                      retry_join:
                        items:
                          type: string
                        type: array
                      retry_join_wan:
                        items:
                          type: string
                        type: array
                      server:
                        type: boolean
                      tls:
                        type: object
                        x-kubernetes-preserve-unknown-fields: true
                      verify_incoming:
                        type: boolean
                      verify_incoming_https:
                        type: boolean
                      verify_incoming_rpc:
                        type: boolean
                      verify_outgoing:
                        type: boolean
                      verify_server_hostname:
                        type: boolean
                    type: object
                    x-kubernetes-preserve-unknown-fields: true
                    x-kubernetes-validations:
                    - message: 'extraConfig.acl must not be set: the operator sets it itself'
                      rule: '!has(self.acl)'
                    - message: 'extraConfig.acl_agent_token must not be set: the operator sets it itself'
                      rule: '!has(self.acl_agent_token)'
                    - message: 'extraConfig.acl_datacenter must not be set: the operator sets it itself'
                      rule: '!has(self.acl_datacenter)'
                    - message: 'extraConfig.acl_master_token must not be set: the operator sets it itself'
                      rule: '!has(self.acl_master_token)'
                    - message: 'extraConfig.acl_replication_token must not be set: the operator sets it itself'
                      rule: '!has(self.acl_replication_token)'
                    - message: 'extraConfig.advertise_addr must not be set: the operator sets it itself'
                      rule: '!has(self.advertise_addr)'
                    - message: 'extraConfig.auto_reload_config must not be set: the operator sets it itself'
                      rule: '!has(self.auto_reload_config)'
                    - message: 'extraConfig.bind_addr must not be set: the operator sets it itself'
                      rule: '!has(self.bind_addr)'
                    - message: 'extraConfig.bootstrap must not be set: the operator sets it itself'
                      rule: '!has(self.bootstrap)'
                    - message: 'extraConfig.bootstrap_expect must not be set: the operator sets it itself'
                      rule: '!has(self.bootstrap_expect)'
                    - message: 'extraConfig.ca_file must not be set: the operator sets it itself'
                      rule: '!has(self.ca_file)'
                    - message: 'extraConfig.ca_path must not be set: the operator sets it itself'
                      rule: '!has(self.ca_path)'
                    - message: 'extraConfig.cert_file must not be set: the operator sets it itself'
                      rule: '!has(self.cert_file)'
                    - message: 'extraConfig.client_addr must not be set: the operator sets it itself'
                      rule: '!has(self.client_addr)'
                    - message: 'extraConfig.data_dir must not be set: the operator sets it itself'
                      rule: '!has(self.data_dir)'
                    - message: 'extraConfig.datacenter must not be set: the operator sets it itself'
                      rule: '!has(self.datacenter)'
                    - message: 'extraConfig.disable_keyring_file must not be set: the operator sets it itself'
                      rule: '!has(self.disable_keyring_file)'
                    - message: 'extraConfig.domain must not be set: the operator sets it itself'
                      rule: '!has(self.domain)'
                    - message: 'extraConfig.encrypt must not be set: the operator sets it itself'
                      rule: '!has(self.encrypt)'
                    - message: 'extraConfig.encrypt_also must not be set: the operator sets it itself'
                      rule: '!has(self.encrypt_also)'
                    - message: 'extraConfig.key_file must not be set: the operator sets it itself'
                      rule: '!has(self.key_file)'
                    - message: 'extraConfig.leave_on_terminate must not be set: the operator sets it itself'
                      rule: '!has(self.leave_on_terminate)'
                    - message: 'extraConfig.log_json must not be set: the operator sets it itself'
                      rule: '!has(self.log_json)'
                    - message: 'extraConfig.log_level must not be set: the operator sets it itself'
                      rule: '!has(self.log_level)'
                    - message: 'extraConfig.node_id must not be set: the operator sets it itself'
                      rule: '!has(self.node_id)'
                    - message: 'extraConfig.node_id_from_name must not be set: the operator sets it itself'
                      rule: '!has(self.node_id_from_name)'
                    - message: 'extraConfig.node_name must not be set: the operator sets it itself'
                      rule: '!has(self.node_name)'
                    - message: 'extraConfig.ports must not be set: the operator sets it itself'
                      rule: '!has(self.ports)'
                    - message: 'extraConfig.primary_datacenter must not be set: the operator sets it itself'
                      rule: '!has(self.primary_datacenter)'
                    - message: 'extraConfig.recover_raft must not be set: the operator sets it itself'
                      rule: '!has(self.recover_raft)'
                    - message: 'extraConfig.recursors must not be set: the operator sets it itself'
                      rule: '!has(self.recursors)'
                    - message: 'extraConfig.retry_join must not be set: the operator sets it itself'
                      rule: '!has(self.retry_join)'
                    - message: 'extraConfig.retry_join_wan must not be set: the operator sets it itself'
                      rule: '!has(self.retry_join_wan)'
                    - message: 'extraConfig.server must not be set: the operator sets it itself'
                      rule: '!has(self.server)'
                    - message: 'extraConfig.tls must not be set: the operator sets it itself'
                      rule: '!has(self.tls)'
                    - message: 'extraConfig.verify_incoming must not be set: the operator sets it itself'
                      rule: '!has(self.verify_incoming)'
                    - message: 'extraConfig.verify_incoming_https must not be set: the operator sets it itself'
                      rule: '!has(self.verify_incoming_https)'
                    - message: 'extraConfig.verify_incoming_rpc must not be set: the operator sets it itself'
                      rule: '!has(self.verify_incoming_rpc)'
                    - message: 'extraConfig.verify_outgoing must not be set: the operator sets it itself'
                      rule: '!has(self.verify_outgoing)'
                    - message: 'extraConfig.verify_server_hostname must not be set: the operator sets it itself'
                      rule: '!has(self.verify_server_hostname)'
                  network:
                    default: PodNetwork
                    description: Access to the agent for processes on the node that are not in pods.
                    enum:
                    - PodNetwork
                    - HostPort
                    - HostNetwork
                    type: string
                  nodeSelector:
                    additionalProperties:
                      type: string
                    description: Labels of the nodes that run a client agent.
                    type: object
                  podTemplate:
                    default: {}
                    description: Changes to the pod template of the client agents.
                    properties:
                      metadata:
                        type: object
                        x-kubernetes-preserve-unknown-fields: true
                      spec:
                        type: object
                        x-kubernetes-preserve-unknown-fields: true
                    type: object
                  resources:
                    default:
                      requests:
                        cpu: 20m
                        memory: 32Mi
                      limits:
                        memory: 256Mi
                    description: Resource requests and limits of each client agent.
                    properties:
                      limits:
                        additionalProperties:
                          x-kubernetes-preserve-unknown-fields: true
                        description: Limits.
                        type: object
                      requests:
                        additionalProperties:
                          x-kubernetes-preserve-unknown-fields: true
                        description: Requests.
                        type: object
                    type: object
                  tolerations:
                    default:
                    - operator: Exists
                    description: Tolerations of the client agents. Defaults to all taints, so that each node has an agent.
                    items:
                      description: Toleration of a pod.
                      properties:
                        effect:
                          description: '`NoSchedule`, `PreferNoSchedule` or `NoExecute`. Defaults to all effects.'
                          nullable: true
                          type: string
                        key:
                          description: Key of the taint. Defaults to all keys.
                          nullable: true
                          type: string
                        operator:
                          description: '`Equal` (the default) or `Exists`.'
                          nullable: true
                          type: string
                        tolerationSeconds:
                          description: Time in seconds for which a `NoExecute` taint is tolerated. Defaults to no limit.
                          format: int64
                          nullable: true
                          type: integer
                        value:
                          description: Value of the taint.
                          nullable: true
                          type: string
                      type: object
                    type: array
                  updateMaxUnavailable:
                    default: 10%
                    description: Maximum number or percentage of agents that are replaced at the same time during an update.
                    nullable: true
                    x-kubernetes-int-or-string: true
                type: object
                x-kubernetes-validations:
                - message: spec.client.updateMaxUnavailable must be a number of at least 1 or a percentage such as 10%
                  rule: string(self.updateMaxUnavailable).matches('^[1-9][0-9]*$|^[1-9][0-9]?%$|^100%$')
              consulK8s:
                description: Resources of consul-k8s, such as `ServiceDefaults` and `ServiceIntentions`.
                nullable: true
                properties:
                  adminNamespaces:
                    description: |-
                      Other namespaces whose resources can declare any config entry, like those in the namespace
                      of the cluster.
                    items:
                      pattern: ^[a-z0-9-]{1,63}$
                      type: string
                    type: array
                  enabled:
                    default: false
                    description: |-
                      Applies these resources from all namespaces to this cluster, with the permissions of a
                      `ConsulConfigEntry` in their namespace. Turning it off deletes no config entry. Needs a
                      trusted namespace.
                    type: boolean
                type: object
              datacenter:
                default: dc1
                description: Name of the datacenter. Immutable.
                pattern: ^[a-z0-9_-]{1,63}$
                type: string
              deletionPolicy:
                default: Retain
                description: Handling of volumes and Secrets when this object is deleted.
                enum:
                - Retain
                - Delete
                type: string
              disruption:
                default:
                  enabled: true
                  maxUnavailable: 1
                description: Disruption budget, for example when a node is drained.
                properties:
                  enabled:
                    default: true
                    description: |-
                      Limits evictions to `maxUnavailable` servers at a time. Clusters of one or two servers have
                      no limit, because it would prevent nodes from being drained.
                    type: boolean
                  maxUnavailable:
                    default: 1
                    description: Maximum number of unavailable servers. The budget never allows the loss of the majority.
                    format: int32
                    maximum: 3.0
                    minimum: 1.0
                    type: integer
                type: object
              dns:
                default:
                  service:
                    enabled: true
                    type: ClusterIP
                  coreDNS:
                    mode: Manual
                    namespace: kube-system
                    configMap: coredns
                description: DNS settings.
                properties:
                  coreDNS:
                    default:
                      mode: Manual
                      namespace: kube-system
                      configMap: coredns
                    description: Integration with the DNS server of the Kubernetes cluster.
                    properties:
                      configMap:
                        default: coredns
                        description: Name of CoreDNS's ConfigMap.
                        minLength: 1
                        type: string
                      mode:
                        default: Manual
                        description: |-
                          `Patch` adds a marked block to CoreDNS's configuration, so that all pods can resolve the
                          domain. `Manual` only writes the block to the ConfigMap `<name>-coredns-snippet`. `None`
                          does nothing.
                        enum:
                        - Manual
                        - Patch
                        - None
                        type: string
                      namespace:
                        default: kube-system
                        description: Namespace of CoreDNS's ConfigMap.
                        minLength: 1
                        type: string
                    type: object
                  preferZoneMinInstances:
                    description: |-
                      Makes each client agent answer with the instances in the zone of its node, or else in its
                      region, if at least this many are healthy there. Agents and instances get their `Locality`
                      from the topology labels of their nodes. Only the servers then answer for the Service
                      `<name>-dns`, without a preference, because it does not show where a caller is.
                    format: uint16
                    maximum: 65535.0
                    minimum: 1.0
                    nullable: true
                    type: integer
                  recursors:
                    description: |-
                      DNS servers to which the agents forward requests for other domains. If empty, such requests
                      are refused.
                    items:
                      type: string
                    type: array
                  service:
                    default:
                      enabled: true
                      type: ClusterIP
                    description: DNS Service.
                    properties:
                      annotations:
                        additionalProperties:
                          type: string
                        description: Annotations of the Service, for example for an internal load balancer.
                        type: object
                      clusterIP:
                        description: Cluster IP of the Service. Immutable.
                        nullable: true
                        type: string
                      enabled:
                        default: true
                        description: Creates the Service.
                        type: boolean
                      nodePort:
                        description: Port on the nodes, for both UDP and TCP. If unset, Kubernetes chooses the ports.
                        format: int32
                        maximum: 65535.0
                        minimum: 1.0
                        nullable: true
                        type: integer
                      type:
                        default: ClusterIP
                        description: Type of the Service. With `NodePort` or `LoadBalancer`, machines can query it.
                        enum:
                        - ClusterIP
                        - NodePort
                        - LoadBalancer
                        type: string
                    type: object
                    x-kubernetes-validations:
                    - message: spec.dns.service.clusterIP must be an address
                      rule: '!has(self.clusterIP) || (self.clusterIP + ''.'').matches(''^(((25[0-5]|(2[0-4]|1[0-9]|[1-9])?[0-9])[.]){4}|([0-9a-fA-F]{0,4}:){2,7}[0-9a-fA-F]{0,4}[.])$'')'
                    - message: spec.dns.service.nodePort needs the type NodePort or LoadBalancer
                      rule: '!has(self.nodePort) || self.type != ''ClusterIP'''
                    - message: spec.dns.service.clusterIP cannot be changed
                      rule: has(self.clusterIP) == has(oldSelf.clusterIP) && (!has(self.clusterIP) || self.clusterIP == oldSelf.clusterIP)
                type: object
              domain:
                default: consul
                description: DNS domain.
                pattern: ^[a-z0-9]([a-z0-9.-]{0,61}[a-z0-9])?$
                type: string
              externalServers:
                description: |-
                  Servers that run elsewhere; the cluster then only has client agents. It cannot be added or
                  removed later.
                nullable: true
                properties:
                  join:
                    description: Their gossip addresses, as in the setting `retry_join`.
                    items:
                      type: string
                    maxItems: 64
                    minItems: 1
                    type: array
                  network:
                    default: HostPort
                    description: Addresses at which they reach the client agents. `HostPort` is port 9311 of each node.
                    enum:
                    - PodNetwork
                    - HostPort
                    type: string
                required:
                - join
                type: object
              extraConfig:
                description: |-
                  Additional settings for all agents, in the format of the agent's configuration.
                  `server.extraConfig` and `client.extraConfig` take precedence.
                properties:
                  acl:
                    type: object
                    x-kubernetes-preserve-unknown-fields: true
                  acl_agent_token:
                    type: string
                  acl_datacenter:
                    type: string
                  acl_master_token:
                    type: string
                  acl_replication_token:
                    type: string
                  advertise_addr:
                    type: string
                  auto_reload_config:
                    type: boolean
                  bind_addr:
                    type: string
                  bootstrap:
                    type: boolean
                  bootstrap_expect:
                    type: integer
                  ca_file:
                    type: string
                  ca_path:
                    type: string
                  cert_file:
                    type: string
                  client_addr:
                    type: string
                  data_dir:
                    type: string
                  datacenter:
                    type: string
                  disable_keyring_file:
                    type: boolean
                  domain:
                    type: string
                  encrypt:
                    type: string
                  encrypt_also:
                    items:
                      type: string
                    type: array
                  key_file:
                    type: string
                  leave_on_terminate:
                    type: boolean
                  log_json:
                    type: boolean
                  log_level:
                    type: string
                  node_id:
                    type: string
                  node_id_from_name:
                    type: boolean
                  node_name:
                    type: string
                  ports:
                    type: object
                    x-kubernetes-preserve-unknown-fields: true
                  primary_datacenter:
                    type: string
                  recover_raft:
                    type: object
                    x-kubernetes-preserve-unknown-fields: true
                  recursors:
                    items:
                      type: string
                    type: array
                  retry_join:
                    items:
                      type: string
                    type: array
                  retry_join_wan:
                    items:
                      type: string
                    type: array
                  server:
                    type: boolean
                  tls:
                    type: object
                    x-kubernetes-preserve-unknown-fields: true
                  verify_incoming:
                    type: boolean
                  verify_incoming_https:
                    type: boolean
                  verify_incoming_rpc:
                    type: boolean
                  verify_outgoing:
                    type: boolean
                  verify_server_hostname:
                    type: boolean
                type: object
                x-kubernetes-preserve-unknown-fields: true
                x-kubernetes-validations:
                - message: 'extraConfig.acl must not be set: the operator sets it itself'
                  rule: '!has(self.acl)'
                - message: 'extraConfig.acl_agent_token must not be set: the operator sets it itself'
                  rule: '!has(self.acl_agent_token)'
                - message: 'extraConfig.acl_datacenter must not be set: the operator sets it itself'
                  rule: '!has(self.acl_datacenter)'
                - message: 'extraConfig.acl_master_token must not be set: the operator sets it itself'
                  rule: '!has(self.acl_master_token)'
                - message: 'extraConfig.acl_replication_token must not be set: the operator sets it itself'
                  rule: '!has(self.acl_replication_token)'
                - message: 'extraConfig.advertise_addr must not be set: the operator sets it itself'
                  rule: '!has(self.advertise_addr)'
                - message: 'extraConfig.auto_reload_config must not be set: the operator sets it itself'
                  rule: '!has(self.auto_reload_config)'
                - message: 'extraConfig.bind_addr must not be set: the operator sets it itself'
                  rule: '!has(self.bind_addr)'
                - message: 'extraConfig.bootstrap must not be set: the operator sets it itself'
                  rule: '!has(self.bootstrap)'
                - message: 'extraConfig.bootstrap_expect must not be set: the operator sets it itself'
                  rule: '!has(self.bootstrap_expect)'
                - message: 'extraConfig.ca_file must not be set: the operator sets it itself'
                  rule: '!has(self.ca_file)'
                - message: 'extraConfig.ca_path must not be set: the operator sets it itself'
                  rule: '!has(self.ca_path)'
                - message: 'extraConfig.cert_file must not be set: the operator sets it itself'
                  rule: '!has(self.cert_file)'
                - message: 'extraConfig.client_addr must not be set: the operator sets it itself'
                  rule: '!has(self.client_addr)'
                - message: 'extraConfig.data_dir must not be set: the operator sets it itself'
                  rule: '!has(self.data_dir)'
                - message: 'extraConfig.datacenter must not be set: the operator sets it itself'
                  rule: '!has(self.datacenter)'
                - message: 'extraConfig.disable_keyring_file must not be set: the operator sets it itself'
                  rule: '!has(self.disable_keyring_file)'
                - message: 'extraConfig.domain must not be set: the operator sets it itself'
                  rule: '!has(self.domain)'
                - message: 'extraConfig.encrypt must not be set: the operator sets it itself'
                  rule: '!has(self.encrypt)'
                - message: 'extraConfig.encrypt_also must not be set: the operator sets it itself'
                  rule: '!has(self.encrypt_also)'
                - message: 'extraConfig.key_file must not be set: the operator sets it itself'
                  rule: '!has(self.key_file)'
                - message: 'extraConfig.leave_on_terminate must not be set: the operator sets it itself'
                  rule: '!has(self.leave_on_terminate)'
                - message: 'extraConfig.log_json must not be set: the operator sets it itself'
                  rule: '!has(self.log_json)'
                - message: 'extraConfig.log_level must not be set: the operator sets it itself'
                  rule: '!has(self.log_level)'
                - message: 'extraConfig.node_id must not be set: the operator sets it itself'
                  rule: '!has(self.node_id)'
                - message: 'extraConfig.node_id_from_name must not be set: the operator sets it itself'
                  rule: '!has(self.node_id_from_name)'
                - message: 'extraConfig.node_name must not be set: the operator sets it itself'
                  rule: '!has(self.node_name)'
                - message: 'extraConfig.ports must not be set: the operator sets it itself'
                  rule: '!has(self.ports)'
                - message: 'extraConfig.primary_datacenter must not be set: the operator sets it itself'
                  rule: '!has(self.primary_datacenter)'
                - message: 'extraConfig.recover_raft must not be set: the operator sets it itself'
                  rule: '!has(self.recover_raft)'
                - message: 'extraConfig.recursors must not be set: the operator sets it itself'
                  rule: '!has(self.recursors)'
                - message: 'extraConfig.retry_join must not be set: the operator sets it itself'
                  rule: '!has(self.retry_join)'
                - message: 'extraConfig.retry_join_wan must not be set: the operator sets it itself'
                  rule: '!has(self.retry_join_wan)'
                - message: 'extraConfig.server must not be set: the operator sets it itself'
                  rule: '!has(self.server)'
                - message: 'extraConfig.tls must not be set: the operator sets it itself'
                  rule: '!has(self.tls)'
                - message: 'extraConfig.verify_incoming must not be set: the operator sets it itself'
                  rule: '!has(self.verify_incoming)'
                - message: 'extraConfig.verify_incoming_https must not be set: the operator sets it itself'
                  rule: '!has(self.verify_incoming_https)'
                - message: 'extraConfig.verify_incoming_rpc must not be set: the operator sets it itself'
                  rule: '!has(self.verify_incoming_rpc)'
                - message: 'extraConfig.verify_outgoing must not be set: the operator sets it itself'
                  rule: '!has(self.verify_outgoing)'
                - message: 'extraConfig.verify_server_hostname must not be set: the operator sets it itself'
                  rule: '!has(self.verify_server_hostname)'
              federation:
                default: {}
                description: Connection with other datacenters.
                properties:
                  cluster:
                    description: Primary datacenter, if it is in the same Kubernetes cluster.
                    nullable: true
                    properties:
                      name:
                        description: Name.
                        maxLength: 40
                        minLength: 1
                        type: string
                      namespace:
                        description: Namespace.
                        maxLength: 63
                        minLength: 1
                        type: string
                    required:
                    - name
                    - namespace
                    type: object
                  join:
                    description: Addresses of servers in other datacenters, as in the setting `retry_join_wan`.
                    items:
                      type: string
                    maxItems: 64
                    minItems: 1
                    type: array
                  primaryDatacenter:
                    description: Name of the primary datacenter, if it is another one. Immutable.
                    nullable: true
                    pattern: ^[a-z0-9_-]{1,63}$
                    type: string
                  sharedWith:
                    description: |-
                      Namespaces whose clusters can join this one as additional datacenters. The operator copies
                      this cluster's gossip key, certificate authority and tokens there, so anyone who can read
                      Secrets in these namespaces has full access.
                    items:
                      type: string
                    maxItems: 64
                    minItems: 1
                    type: array
                type: object
                x-kubernetes-validations:
                - message: 'spec.federation.primaryDatacenter needs spec.federation.cluster or spec.federation.join: where it is'
                  rule: '!has(self.primaryDatacenter) || has(self.cluster) || has(self.join)'
                - message: 'spec.federation.cluster needs spec.federation.primaryDatacenter: its name'
                  rule: '!has(self.cluster) || has(self.primaryDatacenter)'
                - message: spec.federation.sharedWith is for the primary datacenter
                  rule: '!has(self.primaryDatacenter) || !has(self.sharedWith)'
                - message: 'spec.federation.primaryDatacenter cannot be changed: the keys would not fit'
                  rule: has(self.primaryDatacenter) == has(oldSelf.primaryDatacenter) && (!has(self.primaryDatacenter) || self.primaryDatacenter == oldSelf.primaryDatacenter)
              gatewayAPI:
                description: Gateways and routes of the Kubernetes Gateway API.
                nullable: true
                properties:
                  allowedInfrastructureKeys:
                    description: |-
                      Keys of the labels and annotations that a Gateway can set in `spec.infrastructure`. A `*` at
                      the end matches any text. Annotations without a prefix are always allowed.
                    items:
                      type: string
                    type: array
                  className:
                    default: concord
                    description: Name of the GatewayClass that the operator creates; empty for none.
                    pattern: ^([a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?)?$
                    type: string
                  enabled:
                    default: false
                    description: |-
                      Runs Envoy for each Gateway whose class has the controller `concord.dev/gateway-controller`.
                      Turning it off removes these gateways. Needs `spec.mesh.enabled`.
                    type: boolean
                  podTemplate:
                    default: {}
                    description: Changes to the pod template of all gateways.
                    properties:
                      metadata:
                        type: object
                        x-kubernetes-preserve-unknown-fields: true
                      spec:
                        type: object
                        x-kubernetes-preserve-unknown-fields: true
                    type: object
                  replicas:
                    default: 2
                    description: Number of pods of each gateway, unless its Deployment is scaled by something else.
                    format: int32
                    minimum: 1.0
                    type: integer
                  resources:
                    default: {}
                    description: Resource requests and limits of Envoy in each pod.
                    properties:
                      limits:
                        additionalProperties:
                          x-kubernetes-preserve-unknown-fields: true
                        description: Limits.
                        type: object
                      requests:
                        additionalProperties:
                          x-kubernetes-preserve-unknown-fields: true
                        description: Requests.
                        type: object
                    type: object
                  serviceAnnotations:
                    additionalProperties:
                      type: string
                    description: Annotations of the Service of each gateway, for example for a cloud load balancer.
                    type: object
                  serviceType:
                    default: LoadBalancer
                    description: Type of the Service of each gateway.
                    enum:
                    - ClusterIP
                    - NodePort
                    - LoadBalancer
                    type: string
                  trustedHops:
                    default: 0
                    description: Number of proxies in front of the gateways whose `X-Forwarded-For` is trusted.
                    format: uint8
                    maximum: 255.0
                    minimum: 0.0
                    type: integer
                type: object
              gossip:
                default:
                  encrypted: true
                description: Gossip encryption.
                properties:
                  encrypted:
                    default: true
                    description: Encrypts gossip between the agents.
                    type: boolean
                  rotationInterval:
                    description: Interval for automatic key rotation. If unset, the key is only rotated on request.
                    maxLength: 32
                    nullable: true
                    pattern: ^([0-9]{1,7}(ms|s|m|h))+$
                    type: string
                  secretRef:
                    description: Your own gossip key. If the value in the Secret changes, the operator rotates the key.
                    nullable: true
                    properties:
                      key:
                        description: Key in the Secret.
                        maxLength: 253
                        minLength: 1
                        type: string
                      name:
                        description: Name of the Secret.
                        maxLength: 253
                        minLength: 1
                        type: string
                    required:
                    - key
                    - name
                    type: object
                type: object
                x-kubernetes-validations:
                - message: 'spec.gossip.encrypted cannot be changed: agents with and without a key do not hear each other'
                  rule: self.encrypted == oldSelf.encrypted
                - message: spec.gossip.rotationInterval is for keys that the operator makes; change the Secret of spec.gossip.secretRef to use another key
                  rule: '!has(self.secretRef) || !has(self.rotationInterval)'
                - message: spec.gossip.secretRef needs spec.gossip.encrypted
                  rule: '!has(self.secretRef) || self.encrypted'
                - message: spec.gossip.rotationInterval must be at least 1h
                  rule: '!has(self.rotationInterval) || duration(self.rotationInterval) >= duration(''1h'')'
              hibernate:
                default: false
                description: Stops all agents and keeps the data. Unset it to start the cluster again.
                type: boolean
              image:
                default:
                  pullPolicy: IfNotPresent
                description: Container image of the agents.
                properties:
                  digest:
                    description: Digest such as `sha256:...`. Takes precedence over the version.
                    nullable: true
                    type: string
                  pullPolicy:
                    default: IfNotPresent
                    description: Pull policy.
                    enum:
                    - IfNotPresent
                    - Always
                    - Never
                    type: string
                  pullSecrets:
                    description: Names of Secrets with registry credentials.
                    items:
                      type: string
                    type: array
                  repository:
                    description: Repository without a tag. Defaults to the repository of the operator's image.
                    nullable: true
                    type: string
                type: object
              inheritedMetadata:
                default: {}
                description: Labels and annotations for all objects of the cluster.
                properties:
                  annotations:
                    additionalProperties:
                      type: string
                    description: Annotations. The annotations of the operator take precedence.
                    type: object
                  labels:
                    additionalProperties:
                      type: string
                    description: Labels. The labels of the operator take precedence.
                    type: object
                type: object
              join:
                description: Addresses of additional servers to join, as in the setting `retry_join`.
                items:
                  type: string
                type: array
              logJSON:
                default: false
                description: Writes logs as JSON, one object per line.
                type: boolean
              logLevel:
                default: info
                description: Log level of the agents.
                enum:
                - trace
                - debug
                - info
                - warn
                - error
                type: string
              mesh:
                default:
                  enabled: false
                  cni:
                    enabled: true
                    binaryDirectory: /opt/cni/bin
                    configurationDirectory: /etc/cni/net.d
                  envoyImage: docker.io/envoyproxy/envoy:distroless-v1.40.2
                  delegation: Listed
                  priorityClassName: system-node-critical
                  resources: {}
                  helperResources: {}
                  podTemplate: {}
                description: Service mesh for pods.
                properties:
                  cni:
                    default:
                      enabled: true
                      binaryDirectory: /opt/cni/bin
                      configurationDirectory: /etc/cni/net.d
                    description: CNI plugin for the nodes, chained after the existing ones.
                    properties:
                      binaryDirectory:
                        default: /opt/cni/bin
                        description: Directory on the nodes with the binaries of CNI plugins.
                        type: string
                      configurationDirectory:
                        default: /etc/cni/net.d
                        description: Directory on the nodes with the configuration of CNI plugins.
                        type: string
                      copyConfiguration:
                        description: |-
                          Keeps a copy of the node's network configuration, which the container runtime uses instead.
                          Pods then also start protected after a reboot that replaces the original. By default, a node
                          has the copy if `plaintext` is `Refused` and both directories are on the same file system.
                        nullable: true
                        type: boolean
                      enabled:
                        default: true
                        description: Installs the plugin. Without it, pods join the mesh a second or two after their start.
                        type: boolean
                    type: object
                  delegation:
                    default: Listed
                    description: Services whose namespace can declare their intentions and config entries in this cluster.
                    enum:
                    - None
                    - Listed
                    type: string
                  enabled:
                    default: false
                    description: |-
                      Connects the pods in all namespaces with the label `concord.dev/mesh=enabled` with mutual
                      TLS, and enforces intentions. Runs a privileged pod on each node. Needs a trusted namespace.
                    type: boolean
                  envoyImage:
                    default: docker.io/envoyproxy/envoy:distroless-v1.40.2
                    description: |-
                      Container image of Envoy, for gateways and pods with the annotation
                      `concord.dev/proxy: envoy`.
                    type: string
                  helperResources:
                    default: {}
                    description: Resource requests and limits of the privileged helper of each node proxy.
                    properties:
                      limits:
                        additionalProperties:
                          x-kubernetes-preserve-unknown-fields: true
                        description: Limits.
                        type: object
                      requests:
                        additionalProperties:
                          x-kubernetes-preserve-unknown-fields: true
                        description: Requests.
                        type: object
                    type: object
                  plaintext:
                    description: |-
                      Connections to these pods from outside of the mesh. They are not encrypted and not checked.
                      If unset, the operator sets `Refused`, unless the cluster already had a mesh when the
                      operator first saw it.
                    enum:
                    - Allowed
                    - Refused
                    type: string
                  podTemplate:
                    default: {}
                    description: Changes to the pod template of the node proxies.
                    properties:
                      metadata:
                        type: object
                        x-kubernetes-preserve-unknown-fields: true
                      spec:
                        type: object
                        x-kubernetes-preserve-unknown-fields: true
                    type: object
                  priorityClassName:
                    default: system-node-critical
                    description: Priority class of the node proxies; empty for none.
                    type: string
                  resources:
                    default: {}
                    description: Resource requests and limits of each node proxy.
                    properties:
                      limits:
                        additionalProperties:
                          x-kubernetes-preserve-unknown-fields: true
                        description: Limits.
                        type: object
                      requests:
                        additionalProperties:
                          x-kubernetes-preserve-unknown-fields: true
                        description: Requests.
                        type: object
                    type: object
                  services:
                    description: Owners of service names. Any other name belongs to the namespace that uses it first.
                    items:
                      description: Owners of a service name in the mesh.
                      properties:
                        name:
                          description: Name of the service.
                          maxLength: 63
                          minLength: 1
                          type: string
                        serviceAccounts:
                          default: []
                          description: |-
                            ServiceAccounts whose pods can use the name, as `NAMESPACE/NAME` or `NAMESPACE/*`. If empty,
                            no pod can.
                          items:
                            pattern: ^[a-z0-9-]+/([a-z0-9.-]+|\*)$
                            type: string
                          type: array
                      required:
                      - name
                      type: object
                    type: array
                  terminatingGateway:
                    description: Gateway through which the mesh calls services outside of it, such as managed databases.
                    nullable: true
                    properties:
                      allowedAddresses:
                        additionalProperties:
                          items:
                            type: string
                          type: array
                        description: |-
                          Addresses to which the gateway may connect, by service: IP addresses, networks, host names
                          or `*.DOMAIN`, each with an optional `:PORT`. The service of a team is unreachable without a
                          list. Other services without a list can have any address.
                        type: object
                      name:
                        default: terminating-gateway
                        description: |-
                          Name of the gateway in the catalog, and of its config entry. Federated datacenters need
                          different names.
                        maxLength: 63
                        pattern: ^[a-z0-9]([a-z0-9-]*[a-z0-9])?$
                        type: string
                      podTemplate:
                        default: {}
                        description: Changes to the pod template.
                        properties:
                          metadata:
                            type: object
                            x-kubernetes-preserve-unknown-fields: true
                          spec:
                            type: object
                            x-kubernetes-preserve-unknown-fields: true
                        type: object
                      replicas:
                        default: 2
                        description: Number of pods, unless the Deployment is scaled by something else.
                        format: int32
                        minimum: 1.0
                        type: integer
                      resources:
                        default: {}
                        description: Resource requests and limits of Envoy in each pod.
                        properties:
                          limits:
                            additionalProperties:
                              x-kubernetes-preserve-unknown-fields: true
                            description: Limits.
                            type: object
                          requests:
                            additionalProperties:
                              x-kubernetes-preserve-unknown-fields: true
                            description: Requests.
                            type: object
                        type: object
                      services:
                        description: |-
                          Services in the catalog that the gateway represents. If the list is empty, you write the
                          `terminating-gateway` config entry yourself, for example to set `CAFile`.
                        items:
                          pattern: ^[a-z0-9]([a-z0-9_-]*[a-z0-9])?$
                          type: string
                        type: array
                    type: object
                    x-kubernetes-validations:
                    - message: the name cannot be changed; remove spec.mesh.terminatingGateway first
                      rule: self.name == oldSelf.name
                type: object
              metrics:
                default:
                  monitor: Auto
                description: Monitoring.
                properties:
                  mesh:
                    description: |-
                      Lets Prometheus scrape the node proxies, and Envoy in new pods. Port 20200 of these pods
                      then serves metrics to all callers. Defaults to true if `prometheus` is set.
                    nullable: true
                    type: boolean
                  monitor:
                    default: Auto
                    description: Creates a `ServiceMonitor` and a `PrometheusRule` for the Prometheus operator.
                    enum:
                    - Auto
                    - Disabled
                    type: string
                  prometheus:
                    description: URL of Prometheus, from which the web UI draws the traffic map. It also enables `mesh`.
                    maxLength: 512
                    nullable: true
                    pattern: ^https?://[^@?#\s]+$
                    type: string
                type: object
              migration:
                description: Running Consul whose data this new cluster takes over.
                nullable: true
                properties:
                  addresses:
                    description: |-
                      HTTP addresses of its servers, such as `https://consul-server.consul.svc:8501`. HTTPS uses
                      the certificates of `spec.tls`.
                    items:
                      type: string
                    maxItems: 16
                    minItems: 1
                    type: array
                  switch:
                    default: false
                    description: Takes the data over as soon as no client agent of Consul is left. This cannot be undone.
                    type: boolean
                  tlsServerName:
                    description: Name in the certificates of its servers. Defaults to the host of each address.
                    nullable: true
                    type: string
                required:
                - addresses
                type: object
              networkPolicy:
                default:
                  enabled: false
                description: Restriction of the connections to the agents.
                properties:
                  agents:
                    description: Agents besides the pods of this cluster and of the namespaces in `spec.federation`.
                    items:
                      description: Source of connections.
                      properties:
                        cidr:
                          description: Range of addresses, such as `10.1.0.0/16`.
                          nullable: true
                          type: string
                        namespaceLabels:
                          additionalProperties:
                            type: string
                          description: Labels of namespaces; `{}` for all. Defaults to the namespace of the cluster.
                          nullable: true
                          type: object
                        podLabels:
                          additionalProperties:
                            type: string
                          description: Labels of pods in these namespaces. Defaults to all pods.
                          nullable: true
                          type: object
                      type: object
                      x-kubernetes-validations:
                      - message: a source in spec.networkPolicy needs either cidr or labels
                        rule: has(self.cidr) != (has(self.namespaceLabels) || has(self.podLabels))
                    maxItems: 64
                    type: array
                  clients:
                    description: |-
                      Callers of the API besides the operator, backups and the mesh. If unset, all can connect.
                      Remember Prometheus, and the Kubernetes API server for `kubectl consul`.
                    items:
                      description: Source of connections.
                      properties:
                        cidr:
                          description: Range of addresses, such as `10.1.0.0/16`.
                          nullable: true
                          type: string
                        namespaceLabels:
                          additionalProperties:
                            type: string
                          description: Labels of namespaces; `{}` for all. Defaults to the namespace of the cluster.
                          nullable: true
                          type: object
                        podLabels:
                          additionalProperties:
                            type: string
                          description: Labels of pods in these namespaces. Defaults to all pods.
                          nullable: true
                          type: object
                      type: object
                      x-kubernetes-validations:
                      - message: a source in spec.networkPolicy needs either cidr or labels
                        rule: has(self.cidr) != (has(self.namespaceLabels) || has(self.podLabels))
                    maxItems: 64
                    nullable: true
                    type: array
                  enabled:
                    default: false
                    description: Creates a `NetworkPolicy` that opens RPC and gossip only to agents. DNS stays open.
                    type: boolean
                  peers:
                    description: |-
                      Clusters that dial this one, if `spec.peering` has a Service or addresses. If unset, all can
                      connect. Behind a load balancer or a node port, the source can be the address of a node.
                    items:
                      description: Source of connections.
                      properties:
                        cidr:
                          description: Range of addresses, such as `10.1.0.0/16`.
                          nullable: true
                          type: string
                        namespaceLabels:
                          additionalProperties:
                            type: string
                          description: Labels of namespaces; `{}` for all. Defaults to the namespace of the cluster.
                          nullable: true
                          type: object
                        podLabels:
                          additionalProperties:
                            type: string
                          description: Labels of pods in these namespaces. Defaults to all pods.
                          nullable: true
                          type: object
                      type: object
                      x-kubernetes-validations:
                      - message: a source in spec.networkPolicy needs either cidr or labels
                        rule: has(self.cidr) != (has(self.namespaceLabels) || has(self.podLabels))
                    maxItems: 64
                    minItems: 1
                    nullable: true
                    type: array
                type: object
                x-kubernetes-validations:
                - message: 'spec.networkPolicy.peers needs spec.networkPolicy.clients: callers of the API reach the same port'
                  rule: '!has(self.peers) || has(self.clients)'
              paused:
                default: false
                description: Pauses the management of the cluster. The status is still updated.
                type: boolean
              peering:
                description: Settings for links to other clusters. Each link is a `ConsulPeering`.
                nullable: true
                properties:
                  addresses:
                    description: Addresses that peers dial, as `HOST:PORT`. Defaults to the addresses of the Service.
                    items:
                      maxLength: 260
                      pattern: ^[^/\s]+:[0-9]{1,5}$
                      type: string
                    maxItems: 16
                    type: array
                  clusterName:
                    description: |-
                      Name of this cluster in a cluster set. `kubectl consul peer` also gives it to the
                      `ConsulPeering` in the other cluster.
                    pattern: ^[a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?$
                    type: string
                  service:
                    description: Service `NAME-peering` for port 8503 of the servers. A cluster that only dials needs none.
                    nullable: true
                    properties:
                      annotations:
                        additionalProperties:
                          type: string
                        description: Annotations of the Service, for example for a cloud load balancer.
                        type: object
                      nodePort:
                        description: Port on the nodes. By default, Kubernetes chooses one.
                        format: int32
                        maximum: 65535.0
                        minimum: 1.0
                        nullable: true
                        type: integer
                      type:
                        default: ClusterIP
                        description: |-
                          Type of the Service. Peers dial its cluster IP, the nodes of the servers, or its load
                          balancer.
                        enum:
                        - ClusterIP
                        - NodePort
                        - LoadBalancer
                        type: string
                    type: object
                    x-kubernetes-validations:
                    - message: spec.peering.service.nodePort needs the type NodePort or LoadBalancer
                      rule: '!has(self.nodePort) || self.type != ''ClusterIP'''
                required:
                - clusterName
                type: object
              recovery:
                default:
                  replaceLostServer: Auto
                  replaceAfter: 5m
                description: Replacement of lost servers.
                properties:
                  replaceAfter:
                    default: 5m
                    description: Time to wait before a server is replaced.
                    maxLength: 32
                    pattern: ^([0-9]{1,7}(ms|s|m|h))+$
                    type: string
                  replaceLostServer:
                    default: Auto
                    description: |-
                      Replaces a server that lost its volume, or its node with the volume, while the others have a
                      majority.
                    enum:
                    - Auto
                    - Manual
                    type: string
                type: object
              server:
                default:
                  replicas: 3
                  allowEvenReplicas: false
                  storage:
                    size: 10Gi
                    ephemeral: false
                    onScaleDown: Delete
                  resources:
                    requests:
                      cpu: 100m
                      memory: 128Mi
                    limits:
                      memory: 512Mi
                  spread: Preferred
                  network: PodNetwork
                  extraConfig: {}
                  podTemplate: {}
                description: Servers.
                properties:
                  allowEvenReplicas:
                    default: false
                    description: Allows 2, 4 or 6 servers.
                    type: boolean
                  extraConfig:
                    default: {}
                    description: Additional settings for the servers, in the format of the agent's configuration.
                    properties:
                      acl:
                        type: object
                        x-kubernetes-preserve-unknown-fields: true
                      acl_agent_token:
                        type: string
                      acl_datacenter:
                        type: string
                      acl_master_token:
                        type: string
                      acl_replication_token:
                        type: string
                      advertise_addr:
                        type: string
                      auto_reload_config:
                        type: boolean
                      bind_addr:
                        type: string
                      bootstrap:
                        type: boolean
                      bootstrap_expect:
                        type: integer
                      ca_file:
                        type: string
                      ca_path:
                        type: string
                      cert_file:
                        type: string
                      client_addr:
                        type: string
                      data_dir:
                        type: string
                      datacenter:
                        type: string
                      disable_keyring_file:
                        type: boolean
                      domain:
                        type: string
                      encrypt:
                        type: string
                      encrypt_also:
                        items:
                          type: string
                        type: array
                      key_file:
                        type: string
                      leave_on_terminate:
                        type: boolean
                      log_json:
                        type: boolean
                      log_level:
                        type: string
                      node_id:
                        type: string
                      node_id_from_name:
                        type: boolean
                      node_name:
                        type: string
                      ports:
                        type: object
                        x-kubernetes-preserve-unknown-fields: true
                      primary_datacenter:
                        type: string
                      recover_raft:
                        type: object
                        x-kubernetes-preserve-unknown-fields: true
                      recursors:
                        items:
                          type: string
                        type: array
                      retry_join:
                        items:
                          type: string
                        type: array
                      retry_join_wan:
                        items:
                          type: string
                        type: array
                      server:
                        type: boolean
                      tls:
                        type: object
                        x-kubernetes-preserve-unknown-fields: true
                      verify_incoming:
                        type: boolean
                      verify_incoming_https:
                        type: boolean
                      verify_incoming_rpc:
                        type: boolean
                      verify_outgoing:
                        type: boolean
                      verify_server_hostname:
                        type: boolean
                    type: object
                    x-kubernetes-preserve-unknown-fields: true
                    x-kubernetes-validations:
                    - message: 'extraConfig.acl must not be set: the operator sets it itself'
                      rule: '!has(self.acl)'
                    - message: 'extraConfig.acl_agent_token must not be set: the operator sets it itself'
                      rule: '!has(self.acl_agent_token)'
                    - message: 'extraConfig.acl_datacenter must not be set: the operator sets it itself'
                      rule: '!has(self.acl_datacenter)'
                    - message: 'extraConfig.acl_master_token must not be set: the operator sets it itself'
                      rule: '!has(self.acl_master_token)'
                    - message: 'extraConfig.acl_replication_token must not be set: the operator sets it itself'
                      rule: '!has(self.acl_replication_token)'
                    - message: 'extraConfig.advertise_addr must not be set: the operator sets it itself'
                      rule: '!has(self.advertise_addr)'
                    - message: 'extraConfig.auto_reload_config must not be set: the operator sets it itself'
                      rule: '!has(self.auto_reload_config)'
                    - message: 'extraConfig.bind_addr must not be set: the operator sets it itself'
                      rule: '!has(self.bind_addr)'
                    - message: 'extraConfig.bootstrap must not be set: the operator sets it itself'
                      rule: '!has(self.bootstrap)'
                    - message: 'extraConfig.bootstrap_expect must not be set: the operator sets it itself'
                      rule: '!has(self.bootstrap_expect)'
                    - message: 'extraConfig.ca_file must not be set: the operator sets it itself'
                      rule: '!has(self.ca_file)'
                    - message: 'extraConfig.ca_path must not be set: the operator sets it itself'
                      rule: '!has(self.ca_path)'
                    - message: 'extraConfig.cert_file must not be set: the operator sets it itself'
                      rule: '!has(self.cert_file)'
                    - message: 'extraConfig.client_addr must not be set: the operator sets it itself'
                      rule: '!has(self.client_addr)'
                    - message: 'extraConfig.data_dir must not be set: the operator sets it itself'
                      rule: '!has(self.data_dir)'
                    - message: 'extraConfig.datacenter must not be set: the operator sets it itself'
                      rule: '!has(self.datacenter)'
                    - message: 'extraConfig.disable_keyring_file must not be set: the operator sets it itself'
                      rule: '!has(self.disable_keyring_file)'
                    - message: 'extraConfig.domain must not be set: the operator sets it itself'
                      rule: '!has(self.domain)'
                    - message: 'extraConfig.encrypt must not be set: the operator sets it itself'
                      rule: '!has(self.encrypt)'
                    - message: 'extraConfig.encrypt_also must not be set: the operator sets it itself'
                      rule: '!has(self.encrypt_also)'
                    - message: 'extraConfig.key_file must not be set: the operator sets it itself'
                      rule: '!has(self.key_file)'
                    - message: 'extraConfig.leave_on_terminate must not be set: the operator sets it itself'
                      rule: '!has(self.leave_on_terminate)'
                    - message: 'extraConfig.log_json must not be set: the operator sets it itself'
                      rule: '!has(self.log_json)'
                    - message: 'extraConfig.log_level must not be set: the operator sets it itself'
                      rule: '!has(self.log_level)'
                    - message: 'extraConfig.node_id must not be set: the operator sets it itself'
                      rule: '!has(self.node_id)'
                    - message: 'extraConfig.node_id_from_name must not be set: the operator sets it itself'
                      rule: '!has(self.node_id_from_name)'
                    - message: 'extraConfig.node_name must not be set: the operator sets it itself'
                      rule: '!has(self.node_name)'
                    - message: 'extraConfig.ports must not be set: the operator sets it itself'
                      rule: '!has(self.ports)'
                    - message: 'extraConfig.primary_datacenter must not be set: the operator sets it itself'
                      rule: '!has(self.primary_datacenter)'
                    - message: 'extraConfig.recover_raft must not be set: the operator sets it itself'
                      rule: '!has(self.recover_raft)'
                    - message: 'extraConfig.recursors must not be set: the operator sets it itself'
                      rule: '!has(self.recursors)'
                    - message: 'extraConfig.retry_join must not be set: the operator sets it itself'
                      rule: '!has(self.retry_join)'
                    - message: 'extraConfig.retry_join_wan must not be set: the operator sets it itself'
                      rule: '!has(self.retry_join_wan)'
                    - message: 'extraConfig.server must not be set: the operator sets it itself'
                      rule: '!has(self.server)'
                    - message: 'extraConfig.tls must not be set: the operator sets it itself'
                      rule: '!has(self.tls)'
                    - message: 'extraConfig.verify_incoming must not be set: the operator sets it itself'
                      rule: '!has(self.verify_incoming)'
                    - message: 'extraConfig.verify_incoming_https must not be set: the operator sets it itself'
                      rule: '!has(self.verify_incoming_https)'
                    - message: 'extraConfig.verify_incoming_rpc must not be set: the operator sets it itself'
                      rule: '!has(self.verify_incoming_rpc)'
                    - message: 'extraConfig.verify_outgoing must not be set: the operator sets it itself'
                      rule: '!has(self.verify_outgoing)'
                    - message: 'extraConfig.verify_server_hostname must not be set: the operator sets it itself'
                      rule: '!has(self.verify_server_hostname)'
                  network:
                    default: PodNetwork
                    description: |-
                      Addresses that all agents advertise. With `HostPort`, machines can join without routes to
                      pods, and each server needs a separate node.
                    enum:
                    - PodNetwork
                    - HostPort
                    type: string
                  podTemplate:
                    default: {}
                    description: Changes to the pod template of the servers.
                    properties:
                      metadata:
                        type: object
                        x-kubernetes-preserve-unknown-fields: true
                      spec:
                        type: object
                        x-kubernetes-preserve-unknown-fields: true
                    type: object
                  replicas:
                    default: 3
                    description: 'Number of servers: 1, 3, 5 or 7.'
                    format: int32
                    maximum: 7.0
                    minimum: 1.0
                    type: integer
                  resources:
                    default:
                      requests:
                        cpu: 100m
                        memory: 128Mi
                      limits:
                        memory: 512Mi
                    description: Resource requests and limits of each server.
                    properties:
                      limits:
                        additionalProperties:
                          x-kubernetes-preserve-unknown-fields: true
                        description: Limits.
                        type: object
                      requests:
                        additionalProperties:
                          x-kubernetes-preserve-unknown-fields: true
                        description: Requests.
                        type: object
                    type: object
                  spread:
                    default: Preferred
                    description: Distribution of the servers over nodes.
                    enum:
                    - None
                    - Preferred
                    - Required
                    type: string
                  storage:
                    default:
                      size: 10Gi
                      ephemeral: false
                      onScaleDown: Delete
                    description: Storage of each server.
                    properties:
                      className:
                        description: Storage class of the volumes. Defaults to the default class of the Kubernetes cluster.
                        nullable: true
                        type: string
                      ephemeral:
                        default: false
                        description: 'Stores data in the pod only. For tests: if the majority restarts, all data is lost.'
                        type: boolean
                      onScaleDown:
                        default: Delete
                        description: Handling of the volume when a server is removed.
                        enum:
                        - Delete
                        - Retain
                        type: string
                      size:
                        default: 10Gi
                        description: Size of each server's volume. Existing volumes never shrink.
                        type: string
                    type: object
                    x-kubernetes-validations:
                    - message: spec.server.storage.size must be a quantity such as 10Gi
                      rule: isQuantity(self.size) && quantity(self.size).isGreaterThan(quantity('0'))
                    - message: spec.server.storage.ephemeral cannot be changed
                      rule: self.ephemeral == oldSelf.ephemeral
                    - message: spec.server.storage.className cannot be changed
                      rule: has(self.className) == has(oldSelf.className) && (!has(self.className) || self.className == oldSelf.className)
                type: object
                x-kubernetes-validations:
                - message: 'spec.server.replicas must be odd: an even number of servers survives no more failures than one less; set spec.server.allowEvenReplicas to have it anyway'
                  rule: self.replicas % 2 == 1 || self.allowEvenReplicas
              services:
                default:
                  http:
                    type: ClusterIP
                description: Kubernetes Services for the agents.
                properties:
                  http:
                    default:
                      type: ClusterIP
                    description: Service with the name of the cluster, for port 8500 of the servers.
                    properties:
                      annotations:
                        additionalProperties:
                          type: string
                        description: Annotations of the Service, for example for a cloud load balancer.
                        type: object
                      type:
                        default: ClusterIP
                        description: Type of the Service.
                        enum:
                        - ClusterIP
                        - NodePort
                        - LoadBalancer
                        type: string
                    type: object
                type: object
              teams:
                description: Namespaces with their own service names, keys and tokens. Needs a trusted namespace.
                nullable: true
                properties:
                  login:
                    default: false
                    description: |-
                      Lets each ServiceAccount of a team log in with the auth method `concord-teams`, for a token
                      with all permissions of the team. Needs ACLs.
                    type: boolean
                  namespaceSelector:
                    description: Labels of the namespaces.
                    properties:
                      matchLabels:
                        additionalProperties:
                          type: string
                        description: Labels that a namespace must all have.
                        type: object
                    required:
                    - matchLabels
                    type: object
                    x-kubernetes-validations:
                    - message: spec.teams.namespaceSelector.matchLabels needs a label
                      rule: size(self.matchLabels) > 0
                required:
                - namespaceSelector
                type: object
              tls:
                default:
                  mode: OperatorManaged
                  minVersion: TLSv1_2
                  clusterDomain: cluster.local
                  certificateDuration: 2160h
                  authorityDuration: 43800h
                description: TLS settings.
                properties:
                  authorityDuration:
                    default: 43800h
                    description: |-
                      Lifetime of the certificate authority. It is replaced after two thirds of this time, with an
                      overlap in which both are trusted.
                    maxLength: 32
                    pattern: ^([0-9]{1,7}(ms|s|m|h))+$
                    type: string
                  caNamespaces:
                    description: |-
                      Other namespaces that get a copy of the ConfigMap `<name>-ca.crt` with the public CA
                      certificates. `*` selects all. Needs a trusted namespace.
                    items:
                      pattern: ^(\*|[a-z0-9-]{1,63})$
                      type: string
                    type: array
                  certificateDuration:
                    default: 2160h
                    description: Lifetime of certificates. They are renewed after two thirds of this time, without a restart.
                    maxLength: 32
                    pattern: ^([0-9]{1,7}(ms|s|m|h))+$
                    type: string
                  clusterDomain:
                    default: cluster.local
                    description: DNS domain of the Kubernetes cluster, for the names of the Services in the certificates.
                    pattern: ^[a-z0-9]([a-z0-9.-]{0,61}[a-z0-9])?$
                    type: string
                  extraAuthorities:
                    description: |-
                      CA certificates in PEM format that agents and backups trust in addition to the public ones,
                      for S3, OIDC providers and HTTPS checks. They never verify agents, peers or the mesh.
                    nullable: true
                    properties:
                      key:
                        description: Key in the Secret.
                        maxLength: 253
                        minLength: 1
                        type: string
                      name:
                        description: Name of the Secret.
                        maxLength: 253
                        minLength: 1
                        type: string
                    required:
                    - key
                    - name
                    type: object
                  extraDNSNames:
                    description: Additional DNS names in the server certificates.
                    items:
                      type: string
                    maxItems: 64
                    type: array
                  http:
                    description: |-
                      Protocols of the HTTP API. If unset, the operator sets `Both` in a new cluster that has
                      certificates and servers, and `Plain` in any other.
                    enum:
                    - Plain
                    - Both
                    - Only
                    type: string
                  issuerRef:
                    description: Issuer for the mode `CertManager`.
                    nullable: true
                    properties:
                      group:
                        description: API group. Defaults to the group of cert-manager.
                        nullable: true
                        type: string
                      kind:
                        description: '`Issuer` (the default) or `ClusterIssuer`.'
                        nullable: true
                        type: string
                      name:
                        description: Name.
                        minLength: 1
                        type: string
                    required:
                    - name
                    type: object
                  minVersion:
                    default: TLSv1_2
                    description: Lowest version of TLS that the agents accept.
                    enum:
                    - TLSv1_2
                    - TLSv1_3
                    type: string
                  mode:
                    default: OperatorManaged
                    description: Source of the certificates.
                    enum:
                    - None
                    - OperatorManaged
                    - CertManager
                    - Secret
                    type: string
                  secrets:
                    description: Your certificates for the mode `Secret`.
                    nullable: true
                    properties:
                      client:
                        description: Secret of the client agents.
                        minLength: 1
                        type: string
                      server:
                        description: |-
                          Secret of the servers. The certificate must be valid for `server.<datacenter>.<domain>`.
                          Required unless the cluster has `spec.externalServers`.
                        minLength: 1
                        nullable: true
                        type: string
                    required:
                    - client
                    type: object
                type: object
                x-kubernetes-validations:
                - message: 'spec.tls.mode cannot be changed from or to None: agents with and without certificates refuse each other'
                  rule: (self.mode == 'None') == (oldSelf.mode == 'None')
                - message: spec.tls.issuerRef is needed with mode CertManager, and only there
                  rule: (self.mode == 'CertManager') == has(self.issuerRef)
                - message: 'spec.tls.caNamespaces needs certificates: set spec.tls.mode'
                  rule: self.mode != 'None' || !has(self.caNamespaces) || size(self.caNamespaces) == 0
                - message: spec.tls.secrets is needed with mode Secret, and only there
                  rule: (self.mode == 'Secret') == has(self.secrets)
                - message: spec.tls.certificateDuration must be shorter than spec.tls.authorityDuration
                  rule: duration(self.certificateDuration) < duration(self.authorityDuration)
                - message: spec.tls.certificateDuration must be at least 1h
                  rule: duration(self.certificateDuration) >= duration('1h')
              update:
                default:
                  strategy: Unsupervised
                description: Rolling updates of the servers.
                properties:
                  strategy:
                    default: Unsupervised
                    description: Update strategy.
                    enum:
                    - Unsupervised
                    - Supervised
                    type: string
                  windows:
                    description: Maintenance windows in which healthy servers can be replaced. Defaults to any time.
                    items:
                      description: Weekly maintenance window, in UTC.
                      properties:
                        days:
                          description: Days on which the window starts. Defaults to every day.
                          items:
                            description: Day of the week.
                            enum:
                            - Mon
                            - Tue
                            - Wed
                            - Thu
                            - Fri
                            - Sat
                            - Sun
                            type: string
                          maxItems: 7
                          type: array
                        hours:
                          description: Length in hours.
                          format: int32
                          type: integer
                        start:
                          description: Start time, as `HH:MM`.
                          pattern: ^([01][0-9]|2[0-3]):[0-5][0-9]$
                          type: string
                      required:
                      - hours
                      - start
                      type: object
                      x-kubernetes-validations:
                      - message: the hours of a window of spec.update.windows must be between 1 and 24
                        rule: self.hours >= 1 && self.hours <= 24
                    maxItems: 16
                    type: array
                type: object
              version:
                description: Version of the agents, used as the image tag. Defaults to the operator's version.
                nullable: true
                type: string
            type: object
            x-kubernetes-validations:
            - message: spec.datacenter cannot be changed
              rule: self.datacenter == oldSelf.datacenter
            - message: 'spec.tls.http needs certificates: set spec.tls.mode'
              rule: self.tls.mode != 'None' || !has(self.tls.http) || self.tls.http == 'Plain'
            - message: 'spec.domain can only be changed while spec.hibernate is set: it is part of the name by which running servers verify each other'
              rule: self.tls.mode == 'None' || self.domain == oldSelf.domain || self.hibernate && oldSelf.hibernate
            - message: spec.bootstrap.fromBackup cannot be combined with spec.migration or spec.join, which are other sources of data
              rule: '!has(self.bootstrap) || !has(self.bootstrap.fromBackup) || !(has(self.migration) || has(self.join) && size(self.join) > 0)'
            - message: 'spec.peering.service and spec.peering.addresses need spec.tls.mode: without it, the port for peers also gives out the configuration of proxies'
              rule: self.tls.mode != 'None' || !has(self.peering) || !(has(self.peering.service) || has(self.peering.addresses) && size(self.peering.addresses) > 0)
            - message: 'spec.externalServers cannot be added or removed, because the data would stay on the previous servers: create another ConsulCluster, and move the data with a snapshot'
              rule: has(self.externalServers) == has(oldSelf.externalServers)
            - message: 'spec.mesh, spec.peering, spec.migration, spec.bootstrap and spec.federation need servers that the operator manages: remove them, or spec.externalServers'
              rule: '!has(self.externalServers) || !(self.mesh.enabled || has(self.peering) || has(self.migration) || has(self.bootstrap) || has(self.federation.primaryDatacenter))'
            - message: spec.tls.secrets.server is needed, except with spec.externalServers, where it must not be set
              rule: '!has(self.tls.secrets) || has(self.tls.secrets.server) != has(self.externalServers)'
            - message: 'spec.server.network: HostPort opens the servers to the network of the nodes: it needs spec.gossip.encrypted, spec.tls.mode, and spec.acl.enabled with defaultPolicy deny'
              rule: self.server.network != 'HostPort' || self.gossip.encrypted && self.tls.mode != 'None' && (!has(self.acl.enabled) || self.acl.enabled) && self.acl.defaultPolicy == 'deny'
            - message: spec.consulK8s needs servers that the operator manages; use kubectl consul convert
              rule: '!has(self.externalServers) || !has(self.consulK8s) || !self.consulK8s.enabled'
            - message: 'spec.teams needs servers that the operator manages: remove it, or spec.externalServers'
              rule: '!has(self.teams) || !has(self.externalServers)'
            - message: spec.teams.login needs spec.acl.enabled
              rule: '!has(self.teams) || !self.teams.login || !has(self.acl.enabled) || self.acl.enabled'
            - message: spec.gatewayAPI needs spec.mesh.enabled; no namespace has to join the mesh
              rule: '!has(self.gatewayAPI) || !self.gatewayAPI.enabled || self.mesh.enabled'
            - message: 'spec.mesh needs the client agents: set spec.client.enabled'
              rule: '!self.mesh.enabled || self.client.enabled'
            - message: spec.federation.primaryDatacenter must be another one than spec.datacenter
              rule: '!has(self.federation.primaryDatacenter) || self.federation.primaryDatacenter != self.datacenter'
            - message: 'the gossip key comes from spec.federation.primaryDatacenter: spec.gossip.secretRef and spec.gossip.rotationInterval belong there'
              rule: '!has(self.federation.primaryDatacenter) || !(has(self.gossip.secretRef) || has(self.gossip.rotationInterval))'
            - message: 'the tokens come from spec.federation.primaryDatacenter: spec.acl.managementToken and spec.acl.agentToken belong there'
              rule: '!has(self.federation.primaryDatacenter) || !(has(self.acl.managementToken) || has(self.acl.agentToken))'
          status:
            description: Observed state of a cluster.
            nullable: true
            properties:
              absentClients:
                default: 0
                description: |-
                  Number of client agents that do not work on their nodes, and that the cluster does not wait
                  for.
                format: int32
                type: integer
              absentProxies:
                default: 0
                description: The same for the node proxies of the mesh.
                format: int32
                type: integer
              aclStage:
                description: Stage of enabling ACLs in a running cluster. Requests that no rule matches are still allowed.
                enum:
                - Servers
                - Agents
                nullable: true
                type: string
              bootstrapped:
                default: false
                description: |-
                  Reports whether the cluster was bootstrapped. After that, servers with empty disks always
                  join it.
                type: boolean
              certificatesExpire:
                description: Time at which the first certificate expires, in RFC 3339 format.
                nullable: true
                type: string
              clientsReady:
                default: ''
                description: Ready and desired client agents, such as `5/5`.
                type: string
              conditions:
                default: []
                description: |-
                  Ready, Available, Reconciling, Stalled, Degraded, QuorumLost and Secure, and with some specs
                  Healthy, DNSReady, TLSReady, GossipEncrypted, ACLReady, StorageReady, ClientDataKept,
                  PrimaryReachable, TeamsSeparated, RestartNeeded, Paused and Hibernated. Rotations add
                  GossipKeyRotated, TokensRotated, CertificatesRotated and AuthorityRotated.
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
              consulK8s:
                description: Support for the resources of consul-k8s, if it is enabled.
                nullable: true
                properties:
                  message:
                    description: Cause and remedy, unless the phase is `Active`.
                    type: string
                  phase:
                    description: Summary.
                    enum:
                    - Active
                    - Standby
                    - Conflict
                    - Failed
                    type: string
                required:
                - phase
                type: object
              coreDNSSnippet:
                description: ConfigMap with the block for CoreDNS, if you have to add it manually.
                nullable: true
                type: string
              datacenters:
                description: Other datacenters that the servers know.
                items:
                  description: Status of another datacenter.
                  properties:
                    alive:
                      default: 0
                      description: Number of servers that respond.
                      format: int32
                      type: integer
                    name:
                      default: ''
                      description: Name.
                      type: string
                    servers:
                      default: 0
                      description: Number of known servers.
                      format: int32
                      type: integer
                  type: object
                type: array
              endpoints:
                default:
                  http: ''
                description: Addresses of the cluster inside Kubernetes.
                properties:
                  agent:
                    description: HTTP API of the client agent on the caller's node.
                    nullable: true
                    type: string
                  dns:
                    description: Address of the DNS Service.
                    nullable: true
                    type: string
                  http:
                    default: ''
                    description: HTTP API of the servers.
                    type: string
                type: object
              failureTolerance:
                description: Number of additional servers that can fail without an outage. Absent if there is no leader.
                format: int64
                nullable: true
                type: integer
              gatewayAPI:
                description: Support for the Gateway API, until it is turned off and its gateways are removed.
                nullable: true
                properties:
                  kinds:
                    description: Installed kinds with the version that the operator reads, such as `HTTPRoute/v1`.
                    items:
                      type: string
                    type: array
                  message:
                    description: Cause and remedy, unless the phase is `Active`.
                    type: string
                  phase:
                    description: Summary.
                    enum:
                    - Active
                    - Waiting
                    - Failed
                    type: string
                required:
                - phase
                type: object
              gossipKeySince:
                description: Time of the last gossip key rotation, in RFC 3339 format.
                nullable: true
                type: string
              image:
                default: ''
                description: Image of the agents.
                type: string
              lastRequest:
                description: Result of the last one-time operation.
                nullable: true
                properties:
                  finishedAt:
                    default: ''
                    description: End time, in RFC 3339 format.
                    type: string
                  id:
                    default: ''
                    description: ID of the request.
                    type: string
                  message:
                    default: ''
                    description: Result, or the reason of the failure.
                    type: string
                  succeeded:
                    default: false
                    description: Reports whether the operation succeeded.
                    type: boolean
                type: object
              leader:
                description: |-
                  Pod of the leader, or its address if the servers run elsewhere. Absent if there is no
                  leader.
                nullable: true
                type: string
              mesh:
                description: Service mesh, if it is enabled.
                nullable: true
                properties:
                  blocked:
                    description: Up to 20 network policies and 20 exports whose calls fail because of the mesh.
                    items:
                      description: Object whose calls fail because of the mesh.
                      properties:
                        kind:
                          default: ''
                          description: '`NetworkPolicy` or `ServiceExport`.'
                          type: string
                        message:
                          default: ''
                          description: Cause and remedy.
                          type: string
                        name:
                          default: ''
                          description: Name of the object, as `NAMESPACE/NAME`.
                          type: string
                      type: object
                    type: array
                  observedAt:
                    description: |-
                      Time at which the node proxies were last asked, in RFC 3339 format. It advances each minute
                      while the operator runs. The condition `MeshSecure` is no newer than this.
                    nullable: true
                    type: string
                  outsideCallers:
                    default: []
                    description: The callers with the most connections.
                    items:
                      description: Caller from outside of the mesh.
                      properties:
                        connections:
                          default: 0
                          description: Number of new connections in the last hour.
                          format: int64
                          type: integer
                        service:
                          default: ''
                          description: Called service.
                          type: string
                        source:
                          default: ''
                          description: Namespace and name of the pod, or address of another caller.
                          type: string
                      type: object
                    type: array
                  outsideCallersCount:
                    default: 0
                    description: |-
                      Number of callers from outside of the mesh in the last hour. If it is 0,
                      `spec.mesh.plaintext` can be `Refused`.
                    format: int64
                    type: integer
                  protection:
                    description: Protection of nodes and pods, as the node proxies report it.
                    nullable: true
                    properties:
                      nodes:
                        default: 0
                        description: Number of nodes with a node proxy or with pods of the mesh.
                        format: int64
                        type: integer
                      pods:
                        default: 0
                        description: Number of running pods in the mesh.
                        format: int64
                        type: integer
                      problems:
                        default: []
                        description: Up to 20 nodes with a problem.
                        items:
                          description: Problem of a node in the mesh.
                          properties:
                            message:
                              description: Cause and remedy.
                              type: string
                            node:
                              description: Name of the node.
                              type: string
                            reason:
                              description: Kind of the problem.
                              enum:
                              - NoProxy
                              - PluginMissing
                              - PodsUnprotected
                              - ProxyBlocked
                              - ProxyOutdated
                              - DefaultAllow
                              - NodeSilent
                              - OpenAfterReboot
                              type: string
                          required:
                          - message
                          - node
                          - reason
                          type: object
                        type: array
                      protectedNodes:
                        default: 0
                        description: Number of these nodes without a problem.
                        format: int64
                        type: integer
                      protectedPods:
                        default: 0
                        description: Number of these pods that a node proxy serves.
                        format: int64
                        type: integer
                      startedUnprotected:
                        default: []
                        description: Up to 20 of these pods, as `NAMESPACE/NAME`.
                        items:
                          type: string
                        type: array
                      startedUnprotectedCount:
                        default: 0
                        description: Number of pods that ran before they joined. Their connections from that time stay plain.
                        format: int64
                        type: integer
                    type: object
                type: object
              migration:
                description: Migration from Consul, while `spec.migration` is set.
                nullable: true
                properties:
                  consulClients:
                    default: 0
                    description: Number of running Consul client agents.
                    format: int32
                    type: integer
                  consulServers:
                    default: 0
                    description: Number of running Consul servers.
                    format: int32
                    type: integer
                  differences:
                    default: 0
                    description: |-
                      Number of findings about copied data that Concord would have refused or reads differently.
                      The log of the leader lists them.
                    format: int32
                    type: integer
                  message:
                    description: Reason why the copy is outdated, or why the switch was refused.
                    type: string
                  phase:
                    default: ''
                    description: Waiting, Following, Aborted or Switched. Unknown if the servers do not respond.
                    type: string
                type: object
              observedGeneration:
                default: 0
                description: Generation of the spec that this status describes.
                format: int64
                type: integer
              operation:
                description: Operation in progress. Absent if there is none. Each step is written before it starts.
                nullable: true
                properties:
                  message:
                    description: Reason why the operation waits. Empty if it does not.
                    type: string
                  startedAt:
                    default: ''
                    description: Start time, in RFC 3339 format.
                    type: string
                  step:
                    default: ''
                    description: Current step.
                    type: string
                  target:
                    description: Affected pod. Empty if all are affected.
                    type: string
                  type:
                    default: ''
                    description: Type of the operation.
                    type: string
                type: object
              phase:
                default: ''
                description: |-
                  Summary: Pending, Bootstrapping, Running, Degraded, Updating, Scaling, Recovering,
                  Restoring, QuorumLost, Hibernated, Paused, Failed or Deleting.
                type: string
              recovery:
                description: Servers that remain after a lost majority.
                nullable: true
                properties:
                  id:
                    default: ''
                    description: Name.
                    type: string
                  leftOut:
                    description: IDs of the servers that had data but no vote. They can only join with an empty volume.
                    items:
                      type: string
                    type: array
                  peers:
                    default: []
                    description: Servers, as `id@ip:port`.
                    items:
                      type: string
                    type: array
                type: object
              removing:
                description: Server that is no longer part of `replicas`, until its pod and its volume are removed.
                nullable: true
                type: string
              replicas:
                default: 0
                description: Current target number of servers. It approaches `spec.server.replicas` in safe steps.
                format: int32
                type: integer
              seeding:
                description: Progress of the restore into a cluster without data, which serves no requests until then.
                nullable: true
                properties:
                  fromSpec:
                    default: false
                    description: Reports whether the backup comes from `spec.bootstrap`, not from a `ConsulRestore`.
                    type: boolean
                  since:
                    description: Start time of the stage `Form`, in RFC 3339 format.
                    type: string
                  stage:
                    default: Inspect
                    description: Current stage.
                    enum:
                    - Inspect
                    - Form
                    - Load
                    type: string
                type: object
              selector:
                default: ''
                description: Label selector of the server pods.
                type: string
              servers:
                default: []
                description: Servers.
                items:
                  description: Status of a server.
                  properties:
                    address:
                      default: ''
                      description: Address of the pod. Empty until it has one.
                      type: string
                    id:
                      default: ''
                      description: ID in the Raft configuration. Empty until the server has joined.
                      type: string
                    leader:
                      default: false
                      description: Reports whether the server is the leader.
                      type: boolean
                    name:
                      default: ''
                      description: Pod of the server.
                      type: string
                    ready:
                      default: false
                      description: Reports whether the pod is ready.
                      type: boolean
                    voter:
                      default: false
                      description: Reports whether the server has a vote.
                      type: boolean
                  type: object
                type: array
              serversReady:
                default: ''
                description: Ready and desired servers, such as `3/3`.
                type: string
              teams:
                description: Teams, if the cluster has or had `spec.teams`.
                nullable: true
                properties:
                  namespaces:
                    default: []
                    description: Namespaces that are or were teams.
                    items:
                      description: State of one team.
                      properties:
                        message:
                          description: Next step of a rename.
                          nullable: true
                          type: string
                        name:
                          description: Name of the namespace.
                          type: string
                        servicePrefix:
                          description: Start of its qualified service names.
                          type: string
                        state:
                          description: Grant of the namespace, and the form of its service names.
                          enum:
                          - Active
                          - RenamePending
                          - Withdrawn
                          - Former
                          type: string
                      required:
                      - name
                      - servicePrefix
                      - state
                      type: object
                    type: array
                  problem:
                    description: Reason why the declaration is not applied completely.
                    nullable: true
                    type: string
                type: object
              terminatingGateway:
                description: Terminating gateway, until it is removed.
                nullable: true
                properties:
                  message:
                    description: Cause and remedy of a problem.
                    type: string
                  ready:
                    default: false
                    description: True if a pod is ready and the config entry links the services.
                    type: boolean
                  services:
                    description: Services that the gateway represents.
                    items:
                      description: Service behind the terminating gateway.
                      properties:
                        bypass:
                          description: Direct connections from the namespaces of the mesh, to which no intention applies.
                          enum:
                          - Possible
                          - Blocked
                          - Unknown
                          type: string
                        message:
                          description: Evidence for `bypass`.
                          type: string
                        name:
                          description: Name of the service.
                          type: string
                        refusedAddresses:
                          description: Addresses of its instances that are not in `allowedAddresses`, so that they get no calls.
                          items:
                            type: string
                          type: array
                      required:
                      - bypass
                      - message
                      - name
                      type: object
                    type: array
                type: object
              version:
                default: ''
                description: Requested version of the agents.
                type: string
              voterIDs:
                description: IDs of the voting servers when there last was a leader.
                items:
                  type: string
                type: array
              voters:
                default: 0
                description: Number of voting servers.
                format: int32
                type: integer
            type: object
        title: ConsulCluster
        type: object
        x-kubernetes-validations:
        - message: metadata.name must have at most 40 characters
          rule: size(self.metadata.name) <= 40
    served: true
    storage: true
    subresources:
      scale:
        labelSelectorPath: .status.selector
        specReplicasPath: .spec.server.replicas
        statusReplicasPath: .status.replicas
      status: {}
