# Writes the WAL of pgmm-0 to the volume of the backups. The nodes do not mount that volume, so they start without it.
apiVersion: v1
kind: Service
metadata: { name: pgmm-archive }
spec:
  selector: { app: pgmm-archive }
  ports: [{ name: wal, port: 6436 }]
---
apiVersion: apps/v1
kind: Deployment
metadata: { name: pgmm-archive }
spec:
  strategy: { type: Recreate }
  selector: { matchLabels: { app: pgmm-archive } }
  template:
    metadata: { labels: { app: pgmm-archive } }
    spec:
      containers:
        - name: archive
          image: pg-multimaster
          command: [node, /config/receive.mjs]
          readinessProbe: { tcpSocket: { port: 6436 }, periodSeconds: 2 }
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
