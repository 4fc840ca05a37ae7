# Makes the Prometheus Operator scrape each node once, under the job that ../alerts.yaml expects.
# Apply it in the nodes' namespace; see docs/guides/containers.md.
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: counter
  # Add any label that the podMonitorSelector of your Prometheus requires.
  labels: {app: counter}
spec:
  selector:
    matchLabels: {app: counter}
  podMetricsEndpoints:
    - port: http
      interval: 15s  # The alerts need 30s or less.
      relabelings:
        - sourceLabels: [__meta_kubernetes_namespace]
          targetLabel: job
          replacement: counter:$1
      # If the nodes use TLS:
      # scheme: https
      # tlsConfig:
      #   ca: {secret: {name: counter, key: ca.crt}}
      #   serverName: counter  # a name in node.crt
