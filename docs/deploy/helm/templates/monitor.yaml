{{- with .Values.serviceMonitor }}
{{- if .enabled }}
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: {{ $.Release.Name }}
  labels: {{- merge (dict) (.labels | default dict) (include "shoalmq.labels" $ | fromYaml) | toYaml | nindent 4 }}
spec:
  # The alert rules expect the job "shoalmq".
  jobLabel: app.kubernetes.io/name
  selector:
    matchLabels:
      {{- include "shoalmq.labels" $ | nindent 6 }}
      shoalmq/service: nodes
  endpoints:
    - { port: metrics, interval: {{ .interval | default "30s" }} }
{{- end }}
{{- end }}
