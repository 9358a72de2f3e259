# A nightly backup of the Helm release "shoalmq" that keeps the last seven checked files. Set the image below.
# docs/backup.md says how to open the administration port with TLS, and how to make the secret "shoalmq-backup".
apiVersion: v1
kind: Service
metadata:
  name: shoalmq-admin
spec:
  selector: { app.kubernetes.io/name: shoalmq, app.kubernetes.io/instance: shoalmq }
  sessionAffinity: ClientIP
  ports:
    - { name: admin, port: 9465 }
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: shoalmq-backups
spec:
  accessModes: [ReadWriteOnce]
  # The volume needs room for eight backups, because the oldest is deleted only after the newest has been checked.
  resources: { requests: { storage: 20Gi } }
---
apiVersion: batch/v1
kind: CronJob
metadata:
  name: shoalmq-backup
spec:
  schedule: "15 4 * * *"
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      backoffLimit: 3
      # A job whose pod never starts would otherwise block all later runs.
      activeDeadlineSeconds: 82800
      template:
        spec:
          restartPolicy: Never
          # The variables of a service named shoalmq would be taken for configuration keys.
          enableServiceLinks: false
          automountServiceAccountToken: false
          securityContext:
            runAsNonRoot: true
            runAsUser: 1000
            runAsGroup: 1000
            fsGroup: 1000
            fsGroupChangePolicy: OnRootMismatch
            seccompProfile: { type: RuntimeDefault }
          containers:
            - name: backup
              image: registry.example.org/shoalmq:VERSION
              args:
                - backup
                - --keep=7
                - /backups
                - --url=https://shoalmq-admin:9465
                - --token-file=/etc/shoalmq/backup/key
              env:
                - { name: NODE_EXTRA_CA_CERTS, value: /etc/shoalmq/backup/admin.pem }
              securityContext: { allowPrivilegeEscalation: false, capabilities: { drop: [ALL] } }
              resources: { requests: { cpu: 500m, memory: 256Mi } }
              volumeMounts:
                - { name: backups, mountPath: /backups }
                - { name: access, mountPath: /etc/shoalmq/backup, readOnly: true }
          volumes:
            - { name: backups, persistentVolumeClaim: { claimName: shoalmq-backups } }
            - { name: access, secret: { secretName: shoalmq-backup } }
