# Keeps a compromised node from choosing the services of its pods. See docs/guides/mesh-kubernetes.md.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata: {name: concord-mesh-services}
spec:
  matchConstraints:
    resourceRules: [{apiGroups: [""], apiVersions: [v1], operations: [UPDATE], resources: [pods/status]}]
  matchConditions: [{name: is-node, expression: "'system:nodes' in request.userInfo.groups"}]
  validations:
  - expression: >-
      ['concord.dev/service-name', 'consul.hashicorp.com/connect-service'].all(name,
      object.metadata.?annotations[?name].orValue('') == oldObject.metadata.?annotations[?name].orValue(''))
    message: a node cannot choose the service of a pod
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata: {name: concord-mesh-services}
spec: {policyName: concord-mesh-services, validationActions: [Deny]}
