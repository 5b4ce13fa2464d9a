{{- /* Adds Envoy to pods that ask for it. An operator that watches a single namespace has no webhook. */}}
{{- if and .Values.features.mesh (not .Values.operator.namespace) }}
{{- $rules := .Files.Get "files/rules.yaml" | fromYaml }}
apiVersion: admissionregistration.k8s.io/v1
kind: MutatingWebhookConfiguration
metadata:
  name: concord-sidecar-injector
  labels: {{- include "concord.labels" . | nindent 4 }}
webhooks:
  {{- range $rules.webhooks }}
  - clientConfig:
      service: {name: concord-sidecar-injector, namespace: {{ $.Release.Namespace }}, path: /pods}
    {{- toYaml . | nindent 4 }}
  {{- end }}
---
apiVersion: v1
kind: Service
metadata:
  name: concord-sidecar-injector
  namespace: {{ .Release.Namespace }}
  labels: {{- include "concord.labels" . | nindent 4 }}
spec:
  selector: {{- include "concord.selector" . | nindent 4 }}
  ports:
    - {name: webhook, port: 443, targetPort: webhook}
{{- end }}
