# Lets the job "reports" exchange its JWT for a token with the policy "shop". See docs/guides/operator-resources.md.
apiVersion: concord.dev/v1alpha1
kind: ConsulACLAuthMethod
metadata: {name: jobs}
spec:
  cluster: {name: consul}
  type: jwt
  maxTokenTTL: 1h
  config:
    JWKSURL: https://issuer.example/keys
    BoundAudiences: [consul]
    ClaimMappings: {sub: job}
---
apiVersion: concord.dev/v1alpha1
kind: ConsulACLBindingRule
metadata: {name: reports}
spec:
  cluster: {name: consul}
  authMethod: jobs
  selector: value.job == reports
  bindType: policy
  bindName: shop
