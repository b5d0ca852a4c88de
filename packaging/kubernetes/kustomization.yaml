# Three nodes with TLS and a daily backup. Not tried on a real cluster; see docs/tools/kubernetes.md.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources: [pgmm.yaml, rollout.yaml, role.yaml, archive.yaml, backup.yaml]
images: [{ name: pg-multimaster, newTag: 0.11.0 }]
configMapGenerator:
  - name: pgmm
    files:
      - config/common.yaml
      - config/pg_hba.conf
      - config/postgresql.conf
      - config/archive.sh
      - config/backup.sh
      - config/functions.sh
      - config/list.sh
      - config/proxy.sh
      - config/receive.mjs
      - config/restore.sh
      - config/role.sh
      - config/rollout.mjs
      - config/server.sh
    # restore/ refers to this name, and a change must not restart the pods before the operator is ready for that.
    options: { disableNameSuffixHash: true }
