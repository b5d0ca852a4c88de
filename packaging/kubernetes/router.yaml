# An application with a router as its sidecar, for the cluster of pgmm.yaml. Not tried on a real cluster.
apiVersion: apps/v1
kind: Deployment
metadata: { name: app }
spec:
  selector: { matchLabels: { app: app } }
  template:
    metadata: { labels: { app: app } }
    spec:
      # A sidecar starts before the application, and stops after it.
      initContainers:
        - name: router
          restartPolicy: Always
          image: pg-multimaster:0.11.0
          args:
            - router
            - --metrics=[$(POD_IP)]:6435
            - --sslrootcert=/tls/ca.crt
            - pgmm-0.pgmm-peers
            - pgmm-1.pgmm-peers
            - pgmm-2.pgmm-peers
          env: [{ name: POD_IP, valueFrom: { fieldRef: { fieldPath: status.podIP } } }]
          startupProbe: { httpGet: { path: /healthz, port: 6435 }, periodSeconds: 1, failureThreshold: 60 }
          resources: { requests: { cpu: 100m, memory: 128Mi } }
          securityContext:
            runAsNonRoot: true
            runAsUser: 999
            seccompProfile: { type: RuntimeDefault }
            allowPrivilegeEscalation: false
            capabilities: { drop: [ALL] }
            readOnlyRootFilesystem: true
          volumeMounts: [{ name: authority, mountPath: /tls }]
      containers:
        - name: app
          image: your-application
          env: [{ name: PGHOST, value: 127.0.0.1 }, { name: PGPORT, value: '5432' }]
      volumes:
        - { name: authority, secret: { secretName: pgmm-tls, items: [{ key: ca.crt, path: ca.crt }] } }
