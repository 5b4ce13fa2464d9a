{{- $rules := .Files.Get "files/rules.yaml" | fromYaml }}
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ include "concord.name" . }}
  namespace: {{ .Release.Namespace }}
  labels: {{- include "concord.labels" . | nindent 4 }}
  {{- with .Values.operator.serviceAccountAnnotations }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
{{- $kind := ternary "Role" "ClusterRole" (ne .Values.operator.namespace "") }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: {{ $kind }}
metadata:
  name: {{ include "concord.name" . }}
  {{- with .Values.operator.namespace }}
  namespace: {{ . }}
  {{- end }}
  labels: {{- include "concord.labels" . | nindent 4 }}
rules:
  {{- $rules.rules | toYaml | nindent 2 }}
  {{- if not .Values.operator.namespace }}
  {{- $rules.cluster | toYaml | nindent 2 }}
  {{- end }}
  {{- range $name, $feature := $rules.features }}
  {{- if and (get $.Values.features $name) (or (ne $name "gateways") $.Values.features.mesh) }}
  {{- with concat $feature.rules (ternary $feature.cluster list (eq $.Values.operator.namespace "")) }}
  {{- toYaml . | nindent 2 }}
  {{- end }}
  {{- end }}
  {{- end }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: {{ $kind }}Binding
metadata:
  name: {{ include "concord.name" . }}
  {{- with .Values.operator.namespace }}
  namespace: {{ . }}
  {{- end }}
  labels: {{- include "concord.labels" . | nindent 4 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: {{ $kind }}, name: {{ include "concord.name" . }}}
subjects: [{kind: ServiceAccount, name: {{ include "concord.name" . }}, namespace: {{ .Release.Namespace }}}]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ include "concord.name" . }}-lease
  namespace: {{ .Release.Namespace }}
  labels: {{- include "concord.labels" . | nindent 4 }}
rules: {{- $rules.lease | toYaml | nindent 2 }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ include "concord.name" . }}-lease
  namespace: {{ .Release.Namespace }}
  labels: {{- include "concord.labels" . | nindent 4 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ include "concord.name" . }}-lease}
subjects: [{kind: ServiceAccount, name: {{ include "concord.name" . }}, namespace: {{ .Release.Namespace }}}]
{{- if .Values.coreDNS.allowPatch }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ include "concord.name" . }}
  namespace: {{ .Values.coreDNS.namespace }}
  labels: {{- include "concord.labels" . | nindent 4 }}
rules:
  - {apiGroups: [""], resources: [configmaps], resourceNames: [{{ .Values.coreDNS.configMap | quote }}], verbs: [get, update]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ include "concord.name" . }}
  namespace: {{ .Values.coreDNS.namespace }}
  labels: {{- include "concord.labels" . | nindent 4 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ include "concord.name" . }}}
subjects: [{kind: ServiceAccount, name: {{ include "concord.name" . }}, namespace: {{ .Release.Namespace }}}]
{{- end }}
{{- if and .Values.coreDNS.serviceAccount (not .Values.operator.namespace) }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ include "concord.name" . }}-coredns
  labels: {{- include "concord.labels" . | nindent 4 }}
rules: {{- $rules.imports | toYaml | nindent 2 }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: {{ include "concord.name" . }}-coredns
  labels: {{- include "concord.labels" . | nindent 4 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: {{ include "concord.name" . }}-coredns}
subjects: [{kind: ServiceAccount, name: {{ .Values.coreDNS.serviceAccount | quote }}, namespace: {{ .Values.coreDNS.namespace }}}]
{{- end }}
