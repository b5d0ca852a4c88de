# Replaces the StatefulSet's pods after a change, without ever taking the majority; see config/rollout.mjs.
apiVersion: v1
kind: ServiceAccount
metadata: { name: pgmm-rollout }
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: { name: pgmm-rollout }
rules:
  - { apiGroups: [apps], resources: [statefulsets], resourceNames: [pgmm], verbs: [get] }
  - { apiGroups: [''], resources: [pods], verbs: [list] }
  - { apiGroups: [''], resources: [pods/eviction], resourceNames: [pgmm-0, pgmm-1, pgmm-2], verbs: [create] }
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: { name: pgmm-rollout }
roleRef: { apiGroup: rbac.authorization.k8s.io, kind: Role, name: pgmm-rollout }
subjects: [{ kind: ServiceAccount, name: pgmm-rollout }]
---
apiVersion: apps/v1
kind: Deployment
metadata: { name: pgmm-rollout }
spec:
  selector: { matchLabels: { app: pgmm-rollout } }
  template:
    metadata: { labels: { app: pgmm-rollout } }
    spec:
      serviceAccountName: pgmm-rollout
      containers:
        - name: rollout
          image: pg-multimaster
          # The last argument is the number of seconds between two checks.
          command: [node, /config/rollout.mjs, /var/run/secrets/kubernetes.io/serviceaccount, '5']
          resources: { requests: { cpu: 10m, memory: 64Mi } }
          securityContext:
            allowPrivilegeEscalation: false
            capabilities: { drop: [ALL] }
            readOnlyRootFilesystem: true
          volumeMounts: [{ name: config, mountPath: /config }]
      volumes: [{ name: config, configMap: { name: pgmm } }]
      securityContext:
        runAsNonRoot: true
        runAsUser: 999
        runAsGroup: 999
        seccompProfile: { type: RuntimeDefault }
