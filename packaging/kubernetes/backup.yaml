# The volume for the WAL archive and the base backups. The Jobs of a restore mount it on all machines.
apiVersion: v1
kind: PersistentVolumeClaim
metadata: { name: pgmm-backup }
spec: { accessModes: [ReadWriteMany], resources: { requests: { storage: 200Gi } } }
---
apiVersion: batch/v1
kind: CronJob
metadata: { name: pgmm-backup }
spec:
  schedule: 0 2 * * *
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      template:
        spec:
          restartPolicy: Never
          containers:
            - name: backup
              image: pg-multimaster
              command: [bash, /config/backup.sh]
              env: [{ name: KEEP, value: '7' }]
              resources: { requests: { cpu: 100m, memory: 256Mi } }
              securityContext:
                allowPrivilegeEscalation: false
                capabilities: { drop: [ALL] }
                readOnlyRootFilesystem: true
              volumeMounts:
                - { name: backup, mountPath: /backup }
                - { name: tmp, mountPath: /tmp }
                - { name: config, mountPath: /config }
                - { name: secrets, mountPath: /secrets }
                - { name: tls, mountPath: /tls }
          volumes:
            - { name: backup, persistentVolumeClaim: { claimName: pgmm-backup } }
            - { name: tmp, emptyDir: {} }
            - { name: config, configMap: { name: pgmm } }
            - { name: secrets, secret: { secretName: pgmm, defaultMode: 288 } }
            - { name: tls, secret: { secretName: pgmm-tls, defaultMode: 288 } }
          automountServiceAccountToken: false
          securityContext:
            runAsNonRoot: true
            runAsUser: 999
            runAsGroup: 999
            fsGroup: 999
            fsGroupChangePolicy: OnRootMismatch
            seccompProfile: { type: RuntimeDefault }
