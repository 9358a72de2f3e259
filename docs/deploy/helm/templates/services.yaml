# For clients.
apiVersion: v1
kind: Service
metadata:
  name: {{ .Release.Name }}
  labels: {{- include "shoalmq.labels" . | nindent 4 }}
  annotations: {{- toYaml .Values.service.annotations | nindent 4 }}
spec:
  type: {{ .Values.service.type }}
  selector:
    {{- include "shoalmq.labels" . | nindent 4 }}
    shoalmq/clients: "true"
  ports:
    {{- range $name, $port := .Values.service.ports }}
    - { name: {{ $name }}, port: {{ $port }}, targetPort: {{ $port }} }
    {{- end }}
---
# Where nodes find each other, also those that do not take clients yet.
apiVersion: v1
kind: Service
metadata:
  name: {{ .Release.Name }}-nodes
  labels:
    {{- include "shoalmq.labels" . | nindent 4 }}
    shoalmq/service: nodes
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {{- include "shoalmq.labels" . | nindent 4 }}
  ports:
    - { name: gossip, port: 4800, protocol: UDP }
    - { name: gossip-tcp, port: 4800, protocol: TCP }
    - { name: metrics, port: 9464, targetPort: http }
