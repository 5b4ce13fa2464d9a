{{- /* As a subchart, this chart gets the global values of its parent. Otherwise they are usually meant for consul-k8s. */}}
{{- if and .Values.global (not (contains "/charts/" .Template.BasePath)) }}
{{- fail (printf "global.%s has no effect in this chart: the settings of a cluster are in cluster.spec, see `kubectl explain consulcluster.spec`" (keys .Values.global | sortAlpha | first)) }}
{{- end }}
