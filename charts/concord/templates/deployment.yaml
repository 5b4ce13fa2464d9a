apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ include "concord.name" . }}
  namespace: {{ .Release.Namespace }}
  labels: {{- include "concord.labels" . | nindent 4 }}
  {{- with .Values.operator.annotations }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  # One replica is active, the others are on standby.
  replicas: {{ .Values.operator.replicas }}
  selector:
    matchLabels: {{- include "concord.selector" . | nindent 6 }}
  template:
    metadata:
      labels:
        {{- include "concord.labels" . | nindent 8 }}
        {{- with .Values.operator.podLabels }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
      {{- with .Values.operator.podAnnotations }}
      annotations: {{- toYaml . | nindent 8 }}
      {{- end }}
    spec:
      serviceAccountName: {{ include "concord.name" . }}
      {{- include "concord.pod" . | trim | nindent 6 }}
      containers:
        - name: operator
          image: {{ include "concord.image" . | quote }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          command:
            - /bin/consul-operator
            - run
            - {{ printf "--trusted-namespaces=%s" (join "," .Values.operator.trustedNamespaces) | quote }}
            - --assigned-users={{ .Values.assignedUsers }}
            - --pull-secrets={{ join "," .Values.image.pullSecrets }}
            {{- with .Values.operator.namespace }}
            - --namespace={{ . }}
            {{- end }}
            {{- $without := list }}
            {{- range $name, $isInstalled := .Values.features }}
            {{- if not $isInstalled }}{{ $without = append $without $name }}{{ end }}
            {{- end }}
            {{- with $without }}
            - --without={{ join "," . }}
            {{- end }}
          env:
            - {name: CONCORD_IMAGE, value: {{ include "concord.image" . | quote }}}
            - {name: POD_NAMESPACE, valueFrom: {fieldRef: {fieldPath: metadata.namespace}}}
            - {name: RUST_LOG, value: {{ .Values.operator.log | quote }}}
            {{- with .Values.operator.env }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
          ports:
            - {name: health, containerPort: 8080}
            - {name: webhook, containerPort: 9443}
          livenessProbe:
            httpGet: {path: /healthz, port: health}
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet: {path: /healthz, port: health}
            timeoutSeconds: 5
            periodSeconds: 2
          resources: {{- toYaml .Values.operator.resources | nindent 12 }}
          {{- include "concord.security" . | nindent 10 }}
          {{- with .Values.operator.envFrom }}
          envFrom: {{- toYaml . | nindent 12 }}
          {{- end }}
          {{- with .Values.operator.volumeMounts }}
          volumeMounts: {{- toYaml . | nindent 12 }}
          {{- end }}
      {{- with .Values.operator.volumes }}
      volumes: {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with .Values.operator.affinity }}
      affinity: {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with .Values.operator.topologySpreadConstraints }}
      topologySpreadConstraints: {{- toYaml . | nindent 8 }}
      {{- end }}
