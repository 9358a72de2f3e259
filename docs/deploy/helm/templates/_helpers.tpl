{{- define "shoalmq.labels" -}}
app.kubernetes.io/name: shoalmq
app.kubernetes.io/instance: {{ .Release.Name }}
{{- end }}

{{- /* Returns the number of pods that a StatefulSet has, or that it had before it was stopped with "replicas: 0". */}}
{{- define "shoalmq.lastReplicas" -}}
{{ (.spec).replicas | default (get ((.metadata).annotations | default dict) "shoalmq/last-replicas") | int }}
{{- end }}
