{{- $root := . }}
{{- $cluster := dict
  "host" "0.0.0.0"
  "seeds" (list (printf "%s-nodes" .Release.Name))
  "keyFile" "/etc/shoalmq/cluster/cluster.key"
  "tls" (dict "certFile" "/etc/shoalmq/cluster/node.pem" "keyFile" "/etc/shoalmq/cluster/node.key" "caFile" "/etc/shoalmq/cluster/ca.pem")
}}
{{- $storing := 0 }}
{{- range .Values.groups }}{{ if (. | default dict).storage }}{{ $storing = add $storing .replicas }}{{ end }}{{ end }}
{{- /* Releases up to 0.10 refuse to start with cluster.bootstrapExpect. */}}
{{- $isOldImage := regexMatch "^v?0[.]([0-9]|10)([^0-9]|$)" (toString .Values.image.tag) }}
{{- range $group, $of := .Values.groups }}
{{- if $of }}
{{- $name := printf "%s-%s" $root.Release.Name $group }}
{{- $config := mustMergeOverwrite (dict "cluster" (deepCopy $cluster)) (deepCopy $root.Values.config) (deepCopy ($of.config | default dict)) }}
{{- $resources := $of.resources | default dict }}
{{- /* Kubernetes refuses to apply a name twice, so the group's variables replace the common ones, and both those of the chart. */}}
{{- $env := concat ($root.Values.env | default list) ($of.env | default list) }}
{{- $lastOf := dict }}
{{- range $at, $variable := $env }}{{ $_ := set $lastOf $variable.name $at }}{{ end }}
---
# The configuration is a secret, because its URLs, headers and tokens may hold passwords.
apiVersion: v1
kind: Secret
metadata:
  name: {{ $name }}-config
  labels: {{- include "shoalmq.labels" $root | nindent 4 }}
stringData:
  shoalmq.yaml: |
    {{- toYaml $config | nindent 4 }}
  # A majority of the pods with storage. It is kept out of the pod template, so that scaling restarts no pod.
  bootstrapExpect: {{ div $storing 2 | add1 | quote }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ $name }}
  labels: {{- include "shoalmq.labels" $root | nindent 4 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      {{- include "shoalmq.labels" $root | nindent 6 }}
      shoalmq/group: {{ $group }}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
  labels: {{- include "shoalmq.labels" $root | nindent 4 }}
  {{- if $of.storage }}
  annotations:
    shoalmq/last-replicas: {{ int $of.replicas | default (include "shoalmq.lastReplicas" (lookup "apps/v1" "StatefulSet" $root.Release.Namespace $name)) | quote }}
  {{- end }}
spec:
  serviceName: {{ $root.Release.Name }}-nodes
  replicas: {{ $of.replicas }}
  # After an outage all have to start, since a majority has to answer; updates go one by one nevertheless.
  podManagementPolicy: Parallel
  selector:
    matchLabels:
      {{- include "shoalmq.labels" $root | nindent 6 }}
      shoalmq/group: {{ $group }}
  template:
    metadata:
      labels:
        {{- include "shoalmq.labels" $root | nindent 8 }}
        shoalmq/group: {{ $group }}
        shoalmq/clients: {{ $of.takesClients | default false | quote }}
      annotations:
        shoalmq/config: {{ toYaml $config | sha256sum }}
        {{- range $key, $value := merge (dict) ($of.podAnnotations | default dict) ($root.Values.podAnnotations | default dict) }}
        {{ $key }}: {{ $value | quote }}
        {{- end }}
    spec:
      {{- with $root.Values.imagePullSecrets }}
      imagePullSecrets: {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with concat ($root.Values.tolerations | default list) ($of.tolerations | default list) }}
      tolerations: {{- toYaml . | nindent 8 }}
      {{- end }}
      enableServiceLinks: false
      terminationGracePeriodSeconds: {{ add $root.Values.drain.secondsMax 30 }}
      securityContext:
        runAsNonRoot: true
        runAsUser: 1000
        runAsGroup: 1000
        fsGroup: 1000
        # By default Kubernetes would change the owner of every file, and the node would then check its whole data file.
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: { type: RuntimeDefault }
      nodeSelector: {{- toYaml ($of.nodeSelector | default dict) | nindent 8 }}
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              {{- include "shoalmq.labels" $root | nindent 14 }}
              shoalmq/group: {{ $group }}
        - maxSkew: 1
          topologyKey: topology.kubernetes.io/zone
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              {{- include "shoalmq.labels" $root | nindent 14 }}
              shoalmq/group: {{ $group }}
      containers:
        - name: shoalmq
          image: "{{ $root.Values.image.repository }}:{{ $root.Values.image.tag | default $root.Chart.AppVersion }}"
          imagePullPolicy: {{ $root.Values.image.pullPolicy }}
          args: [start]
          env:
            - { name: SHOALMQ_CONFIG, value: /etc/shoalmq/shoalmq.yaml }
            {{- /* Kubernetes 1.35 and later copy this label from the host to the pod. Without it the zone is empty. */}}
            {{- if not (or ($config.node).zone (hasKey $lastOf "SHOALMQ_NODE__ZONE")) }}
            - name: SHOALMQ_NODE__ZONE
              valueFrom: { fieldRef: { fieldPath: "metadata.labels['topology.kubernetes.io/zone']" } }
            {{- end }}
            {{- /* A node sees a CPU limit by itself. Without one it would plan threads for all CPUs of the host. */}}
            {{- if not (or ($resources.limits).cpu ($config.threads).cpus (hasKey $lastOf "SHOALMQ_THREADS__CPUS")) }}
            - name: SHOALMQ_THREADS__CPUS
              {{- if ($resources.requests).cpu }}
              valueFrom: { resourceFieldRef: { resource: requests.cpu } }
              {{- else }}
              value: "1"
              {{- end }}
            {{- end }}
            {{- if not (or $isOldImage $config.cluster.bootstrapExpect (hasKey $lastOf "SHOALMQ_CLUSTER__BOOTSTRAPEXPECT")) }}
            - name: SHOALMQ_CLUSTER__BOOTSTRAPEXPECT
              valueFrom: { secretKeyRef: { name: {{ $name }}-config, key: bootstrapExpect } }
            {{- end }}
            {{- range $at, $variable := $env }}
            {{- if eq $at (get $lastOf $variable.name) }}
            - {{ toJson $variable }}
            {{- end }}
            {{- end }}
          securityContext: { allowPrivilegeEscalation: false, capabilities: { drop: [ALL] } }
          ports:
            - { name: http, containerPort: 9464 }
          # A restart does not help a pod that converts stored data or waits for other nodes, so this does not ask /readyz.
          startupProbe: { httpGet: { path: /healthz, port: http }, periodSeconds: 2, failureThreshold: 450 }
          livenessProbe: { httpGet: { path: /healthz, port: http }, periodSeconds: 10, timeoutSeconds: 5, failureThreshold: 3 }
          readinessProbe: { httpGet: { path: /readyz, port: http }, periodSeconds: 2, timeoutSeconds: 5, failureThreshold: 1 }
          lifecycle:
            preStop:
              exec:
                command:
                  - timeout
                  - {{ $root.Values.drain.secondsMax | quote }}
                  - shoalmq
                  - node
                  - drain
                  - --rate={{ $root.Values.drain.clientsPerSecond }}
          resources: {{- toYaml $resources | nindent 12 }}
          volumeMounts:
            - { name: data, mountPath: /var/lib/shoalmq }
            - { name: config, mountPath: /etc/shoalmq/shoalmq.yaml, subPath: shoalmq.yaml }
            - { name: cluster, mountPath: /etc/shoalmq/cluster }
            - { name: files, mountPath: /etc/shoalmq/files }
      volumes:
        - { name: config, secret: { secretName: {{ $name }}-config } }
        - { name: cluster, secret: { secretName: {{ $root.Values.existingSecret | default (printf "%s-cluster" $root.Release.Name) }} } }
        - { name: files, secret: { secretName: {{ $root.Values.files }}, optional: true } }
        {{- if not $of.storage }}
        - { name: data, emptyDir: {} }
        {{- end }}
  {{- with $of.storage }}
  volumeClaimTemplates:
    - metadata: { name: data }
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .className }}
        storageClassName: {{ . }}
        {{- end }}
        resources: { requests: { storage: {{ .size }} } }
  {{- end }}
{{- end }}
{{- end }}
