# Nodes must find each other before they are ready.
apiVersion: v1
kind: Service
metadata: { name: pgmm-peers }
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: { app: pgmm }
  ports: [{ name: peers, port: 6433 }, { name: admin, port: 6434 }]
---
apiVersion: v1
kind: Service
metadata: { name: pgmm }
spec:
  selector: { app: pgmm }
  ports: [{ name: postgresql, port: 5432, targetPort: 6432 }]
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: { name: pgmm }
spec:
  maxUnavailable: 1
  selector: { matchLabels: { app: pgmm } }
---
apiVersion: apps/v1
kind: StatefulSet
metadata: { name: pgmm }
spec:
  replicas: 3
  serviceName: pgmm-peers
  # No pod is ready without a majority, so none may wait for another.
  podManagementPolicy: Parallel
  # rollout.yaml replaces the pods. The null removes the options that an earlier RollingUpdate has left.
  updateStrategy: { type: OnDelete, rollingUpdate: null }
  # A restarted pod must receive clients before the next pod drains.
  minReadySeconds: 10
  selector: { matchLabels: { app: pgmm } }
  template:
    metadata: { labels: { app: pgmm }, annotations: { kubectl.kubernetes.io/default-container: pgmm } }
    spec:
      # The proxy drains for up to 65 seconds and stops within another 9. The rest is for PostgreSQL's shutdown.
      terminationGracePeriodSeconds: 120
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - { topologyKey: kubernetes.io/hostname, labelSelector: { matchLabels: { app: pgmm } } }
      # PostgreSQL is a sidecar container, so that it keeps running until the proxy has drained and stopped.
      initContainers:
        - name: postgres
          restartPolicy: Always
          image: postgres:18
          command: [bash, /config/server.sh]
          # Crash recovery can take long, and a restart would begin it again.
          startupProbe: { exec: { command: [pg_isready, -h, 127.0.0.1] }, periodSeconds: 1, failureThreshold: 86400 }
          resources: { requests: { cpu: 500m, memory: 1Gi } }
          securityContext: &restricted
            allowPrivilegeEscalation: false
            capabilities: { drop: [ALL] }
            readOnlyRootFilesystem: true
          volumeMounts:
            - { name: postgres, mountPath: /var/lib/postgresql }
            - { name: shm, mountPath: /dev/shm }
            - { name: tmp, mountPath: /tmp }
            - { name: config, mountPath: /config }
            - { name: secrets, mountPath: /secrets }
            - { name: tls, mountPath: /tls }
      containers:
        - name: pgmm
          image: pg-multimaster
          command: [bash, /config/proxy.sh]
          ports:
            - { name: postgresql, containerPort: 6432 }
            - { name: peers, containerPort: 6433 }
            - { name: admin, containerPort: 6434 }
          readinessProbe: { httpGet: { path: /readyz, port: 6434 }, periodSeconds: 1, failureThreshold: 2 }
          livenessProbe:
            exec: { command: [sh, -c, '[ -e /var/lib/pgmm/hold ] || curl -fs http://127.0.0.1:6434/healthz'] }
            periodSeconds: 10
            failureThreshold: 30
          # A limit on the processor would stall the heartbeats, and so exclude the node.
          resources: { requests: { cpu: 500m, memory: 512Mi } }
          securityContext: *restricted
          volumeMounts:
            - { name: pgmm, mountPath: /var/lib/pgmm }
            # Commands find the volume's pgmm.yaml at its default path.
            - { name: pgmm, mountPath: /etc/pgmm }
            - { name: tmp, mountPath: /tmp }
            - { name: config, mountPath: /config }
            - { name: secrets, mountPath: /secrets }
            - { name: tls, mountPath: /tls }
      volumes:
        - { name: shm, emptyDir: { medium: Memory, sizeLimit: 1Gi } }
        - { name: tmp, emptyDir: {} }
        - { name: config, configMap: { name: pgmm } }
        - { name: secrets, secret: { secretName: pgmm, defaultMode: 288 } }
        # The mode is 0440, because PostgreSQL refuses a key that everyone can read.
        - { name: tls, secret: { secretName: pgmm-tls, defaultMode: 288 } }
      automountServiceAccountToken: false
      # All containers run as the user postgres of PostgreSQL's image, because a restore writes to both volumes.
      securityContext:
        runAsNonRoot: true
        runAsUser: 999
        runAsGroup: 999
        fsGroup: 999
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: { type: RuntimeDefault }
  volumeClaimTemplates:
    - metadata: { name: postgres }
      spec: { accessModes: [ReadWriteOnce], resources: { requests: { storage: 20Gi } } }
    - metadata: { name: pgmm }
      spec: { accessModes: [ReadWriteOnce], resources: { requests: { storage: 5Gi } } }
