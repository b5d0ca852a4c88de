apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata: { name: pgmm }
spec:
  selector: { matchLabels: { app: pgmm } }
  # The alerts expect job="pgmm".
  jobLabel: app
  podMetricsEndpoints:
    - port: admin
      path: /metrics
      scheme: https
      authorization: { credentials: { name: pgmm-token, key: token } }
      tlsConfig: { serverName: pgmm, ca: { secret: { name: pgmm-tls, key: ca.crt } } }
