# A pod with the volume and the certificate of backup-cronjob.yaml, for copying or restoring a file (docs/backup.md). Set the image below.
# It ends after a day. Delete it sooner, because the CronJob cannot use the volume on another machine meanwhile.
apiVersion: v1
kind: Pod
metadata:
  name: shoalmq-backups
spec:
  restartPolicy: Never
  enableServiceLinks: false
  automountServiceAccountToken: false
  terminationGracePeriodSeconds: 1
  securityContext:
    runAsNonRoot: true
    runAsUser: 1000
    runAsGroup: 1000
    seccompProfile: { type: RuntimeDefault }
  containers:
    - name: backups
      image: registry.example.org/shoalmq:VERSION
      command: [sleep, "86400"]
      env:
        - { name: NODE_EXTRA_CA_CERTS, value: /etc/shoalmq/backup/admin.pem }
      securityContext: { allowPrivilegeEscalation: false, capabilities: { drop: [ALL] } }
      volumeMounts:
        - { name: backups, mountPath: /backups, readOnly: true }
        - { name: access, mountPath: /etc/shoalmq/backup, readOnly: true }
  volumes:
    - { name: backups, persistentVolumeClaim: { claimName: shoalmq-backups } }
    - { name: access, secret: { secretName: shoalmq-backup } }
