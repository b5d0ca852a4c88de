apiVersion: batch/v1
kind: Job
metadata: { name: pgmm-restore }
spec:
  backoffLimit: 0
  template:
    metadata: { labels: { app: pgmm-restore } }
    spec:
      restartPolicy: Never
      # A new volume can be bound to the machine of its first pod, and the nodes need three machines.
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - { topologyKey: kubernetes.io/hostname, labelSelector: { matchLabels: { app: pgmm-restore } } }
      # The restore needs both pgmm and the server, so pgmm is copied into a container of the server's image.
      initContainers:
        - name: tools
          image: pg-multimaster
          command: [cp, -r, /usr/lib/pgmm, /usr/local/bin/node, /tools]
          resources: { requests: { cpu: 100m, memory: 64Mi } }
          securityContext: &restricted
            allowPrivilegeEscalation: false
            capabilities: { drop: [ALL] }
            readOnlyRootFilesystem: true
          volumeMounts: [{ name: tools, mountPath: /tools }]
      containers:
        - name: restore
          image: postgres:18
          command: [bash, /config/restore.sh]
          envFrom: [{ configMapRef: { name: pgmm-restore } }]
          resources: { requests: { cpu: 500m, memory: 1Gi } }
          securityContext: *restricted
          volumeMounts:
            - { name: postgres, mountPath: /var/lib/postgresql }
            - { name: pgmm, mountPath: /var/lib/pgmm }
            - { name: pgmm, mountPath: /etc/pgmm }
            - { name: backup, mountPath: /backup }
            - { name: tools, mountPath: /tools }
            - { name: tmp, mountPath: /tmp }
            - { name: config, mountPath: /config }
            - { name: secrets, mountPath: /secrets }
            - { name: tls, mountPath: /tls }
      volumes:
        - { name: tools, emptyDir: {} }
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
