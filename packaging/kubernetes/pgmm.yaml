# Three nodes. Not tried on a real cluster; see docs/tools/kubernetes.md.
apiVersion: v1
kind: ConfigMap
metadata: { name: pgmm }
data:
  # Each pod prepends its own `node` setting to this file.
  common.yaml: |
    cluster: { name: app, secret_file: /secrets/secret }
    data_dir: /var/lib/pgmm/data
    admin: { host: 0.0.0.0, access: token }
    postgres: { host: 127.0.0.1, password_file: /secrets/password }
    databases: [app]
    guard: 'on'
    session: { drain_timeout: 60s, readmission_timeout: 5s, stored_transaction_ids: refuse }
    nodes:
      - { id: 1, peer: { host: pgmm-0.pgmm-peers, port: 6433 }, postgres: { host: pgmm-0.pgmm-peers, port: 5432 } }
      - { id: 2, peer: { host: pgmm-1.pgmm-peers, port: 6433 }, postgres: { host: pgmm-1.pgmm-peers, port: 5432 } }
      - { id: 3, peer: { host: pgmm-2.pgmm-peers, port: 6433 }, postgres: { host: pgmm-2.pgmm-peers, port: 5432 } }
---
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
  podManagementPolicy: Parallel
  # A restarted pod must receive clients before the next pod drains.
  minReadySeconds: 10
  selector: { matchLabels: { app: pgmm } }
  template:
    metadata: { labels: { app: pgmm } }
    spec:
      # The proxy drains for up to 65 seconds and stops within another 9. The rest is for PostgreSQL's shutdown.
      terminationGracePeriodSeconds: 120
      securityContext: { fsGroup: 1000, fsGroupChangePolicy: OnRootMismatch }
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - { topologyKey: kubernetes.io/hostname, labelSelector: { matchLabels: { app: pgmm } } }
      # PostgreSQL is a sidecar container, so that it keeps running until the proxy has drained and stopped.
      initContainers:
        - name: postgres
          restartPolicy: Always
          image: postgres:18
          # These limits leave room for five further databases.
          args:
            - --wal_level=logical
            - --max_connections=200
            - --max_prepared_transactions=300
            - --max_replication_slots=20
            - --max_wal_senders=20
            - --max_active_replication_origins=40
          env:
            - { name: POSTGRES_DB, value: app }
            - { name: POSTGRES_PASSWORD_FILE, value: /secrets/password }
            # The connections that the proxy opens for its clients must not get `trust` authentication.
            - { name: POSTGRES_INITDB_ARGS, value: --auth-host=scram-sha-256 }
          volumeMounts:
            - { name: postgres, mountPath: /var/lib/postgresql }
            - { name: shm, mountPath: /dev/shm }
            - { name: secrets, mountPath: /secrets, readOnly: true }
      containers:
        - name: pgmm
          image: pg-multimaster
          command:
            - sh
            - -ec
            - |
              cd /var/lib/pgmm
              # Commands such as force-quorum edit pgmm.yaml, so only a changed ConfigMap replaces it.
              if ! cmp -s /config/common.yaml applied.yaml; then
                echo "node: $(expr "${HOSTNAME##*-}" + 1)" | cat - /config/common.yaml >pgmm.yaml
                sync pgmm.yaml
                cat /config/common.yaml >applied.yaml
              fi
              trap exit TERM
              while [ -e hold ]; do sleep 1; done
              exec pgmm run --config /var/lib/pgmm/pgmm.yaml
          readinessProbe: { httpGet: { path: /readyz, port: 6434 }, periodSeconds: 1, failureThreshold: 2 }
          livenessProbe:
            exec: { command: [sh, -c, '[ -e /var/lib/pgmm/hold ] || curl -fs http://127.0.0.1:6434/healthz'] }
            periodSeconds: 10
            failureThreshold: 30
          volumeMounts:
            - { name: pgmm, mountPath: /var/lib/pgmm }
            - { name: config, mountPath: /config }
            - { name: secrets, mountPath: /secrets, readOnly: true }
      volumes:
        - { name: shm, emptyDir: { medium: Memory, sizeLimit: 1Gi } }
        - { name: config, configMap: { name: pgmm } }
        - { name: secrets, secret: { secretName: pgmm } }
  volumeClaimTemplates:
    - metadata: { name: postgres }
      spec: { accessModes: [ReadWriteOnce], resources: { requests: { storage: 20Gi } } }
    - metadata: { name: pgmm }
      spec: { accessModes: [ReadWriteOnce], resources: { requests: { storage: 5Gi } } }
