# Creates the role that the Secret pgmm-role names. The finished Job is deleted, so that it can be applied again.
apiVersion: batch/v1
kind: Job
metadata: { name: pgmm-role }
spec:
  ttlSecondsAfterFinished: 600
  template:
    spec:
      restartPolicy: OnFailure
      containers:
        - name: role
          image: pg-multimaster
          command: [bash, /config/role.sh]
          resources: { requests: { cpu: 10m, memory: 32Mi } }
          securityContext:
            allowPrivilegeEscalation: false
            capabilities: { drop: [ALL] }
            readOnlyRootFilesystem: true
          volumeMounts:
            - { name: role, mountPath: /role }
            - { name: tmp, mountPath: /tmp }
            - { name: config, mountPath: /config }
            - { name: secrets, mountPath: /secrets }
            - { name: tls, mountPath: /tls }
      volumes:
        - { name: role, secret: { secretName: pgmm-role, defaultMode: 288 } }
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
