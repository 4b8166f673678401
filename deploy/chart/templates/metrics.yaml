{{- include "fanfold.render" (list . "fanfold.metrics") }}

{{- define "fanfold.metrics" }}
{{- $labels := merge (include "fanfold.labels" . | fromYaml) .Values.metrics.labels | toJson }}
{{- if .Values.metrics.podMonitor }}
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: {{ include "fanfold.name" $ }}
  labels: {{ $labels }}
spec:
  jobLabel: app.kubernetes.io/name
  selector:
    matchLabels: {{ include "fanfold.labels" $ }}
  podMetricsEndpoints:
    - port: http
      {{- with include "fanfold.monitoringSecret" . }}
      scheme: https
      tlsConfig:
        serverName: {{ include "fanfold.host" $ }}
        ca: {secret: {name: {{ include "fanfold.tlsSecret" $ }}, key: ca.crt}}
        cert: {secret: {name: {{ . }}, key: tls.crt}}
        keySecret: {name: {{ . }}, key: tls.key}
      {{- end }}
{{- end }}
{{- if .Values.metrics.alerts }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: {{ include "fanfold.name" $ }}
  labels: {{ $labels }}
spec:
  {{- $job := printf "job=%q,namespace=%q" (include "fanfold.name" .) .Release.Namespace }}
  {{- .Files.Get "files/alerts.yaml" | replace `job="fanfold"` $job | nindent 2 }}
{{- end }}
{{- end }}
