# Three Jobs that restore the volumes of the stopped nodes; see docs/tools/kubernetes.md.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources: [jobs.yaml]
images: [{ name: pg-multimaster, newTag: 0.11.0 }]
patches: [{ path: pod.yaml, target: { kind: Job } }]
