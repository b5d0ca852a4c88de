# Scraping by the Prometheus Operator, whose resource types the base cannot require.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources: [pod-monitor.yaml]
