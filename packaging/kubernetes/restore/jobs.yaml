# What differs between the three Jobs. pod.yaml has the rest.
apiVersion: batch/v1
kind: Job
metadata: { name: pgmm-restore-0, labels: { app: pgmm-restore } }
spec:
  template:
    spec:
      containers: [{ name: restore, env: [{ name: NODE, value: '1' }] }]
      volumes:
        - { name: postgres, persistentVolumeClaim: { claimName: postgres-pgmm-0 } }
        - { name: pgmm, persistentVolumeClaim: { claimName: pgmm-pgmm-0 } }
---
apiVersion: batch/v1
kind: Job
metadata: { name: pgmm-restore-1, labels: { app: pgmm-restore } }
spec:
  template:
    spec:
      containers: [{ name: restore, env: [{ name: NODE, value: '2' }] }]
      volumes:
        - { name: postgres, persistentVolumeClaim: { claimName: postgres-pgmm-1 } }
        - { name: pgmm, persistentVolumeClaim: { claimName: pgmm-pgmm-1 } }
---
apiVersion: batch/v1
kind: Job
metadata: { name: pgmm-restore-2, labels: { app: pgmm-restore } }
spec:
  template:
    spec:
      containers: [{ name: restore, env: [{ name: NODE, value: '3' }] }]
      volumes:
        - { name: postgres, persistentVolumeClaim: { claimName: postgres-pgmm-2 } }
        - { name: pgmm, persistentVolumeClaim: { claimName: pgmm-pgmm-2 } }
