{{- /* Made once: an upgrade keeps what is there. */ -}}
{{- if not .Values.existingSecret }}
{{- $name := printf "%s-cluster" .Release.Name }}
{{- $old := lookup "v1" "Secret" .Release.Namespace $name }}
apiVersion: v1
kind: Secret
metadata:
  name: {{ $name }}
  labels: {{- include "shoalmq.labels" . | nindent 4 }}
  # Helm must not delete it when `existingSecret` begins to name it.
  annotations: { helm.sh/resource-policy: keep }
{{- if $old }}
data: {{- toYaml $old.data | nindent 2 }}
{{- else }}
{{- $ca := genCA (printf "%s cluster" .Release.Name) 3650 }}
{{- $node := genSignedCert "node" nil nil 3650 $ca }}
stringData:
  cluster.key: {{ randAlphaNum 43 }}
  ca.pem: {{ $ca.Cert | quote }}
  node.pem: {{ $node.Cert | quote }}
  node.key: {{ $node.Key | quote }}
{{- end }}
{{- end }}
