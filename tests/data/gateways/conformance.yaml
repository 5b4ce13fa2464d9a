# Options of the official suite. It selects its tests by the features in the status of the class.
gatewayClassName: concord
conformanceProfiles: [GATEWAY-HTTP, GATEWAY-GRPC, GATEWAY-TLS, GATEWAY-TCP]
# All nodes share one machine, and the whole cluster is removed afterwards.
disableParallelTests: true
cleanupBaseResources: false
implementation:
  organization: concord
  project: concord
  url: docs/guides/gateway-api.md
  contact: [CONTRIBUTING.md]
