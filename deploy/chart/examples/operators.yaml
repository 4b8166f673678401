# For a Kubernetes cluster with cert-manager and the Prometheus Operator.
tls: {certManager: true}
metrics:
  podMonitor: true
  alerts: true
  labels: {release: prometheus}
