{{- include "fanfold.render" (list . "fanfold.external") }}

{{- define "fanfold.external" }}
{{- if .Values.external.domain }}
{{ include "fanfold.loadBalancer" (list . (include "fanfold.name" .)) }}
    - {name: http, port: 9094, targetPort: http}
    {{- if .Values.sqs }}
    - {name: sqs, port: 9324, targetPort: sqs}
    {{- end }}
    {{- if .Values.amqp }}
    - {name: amqp, port: 5672, targetPort: amqp}
    {{- end }}
  selector: {{ include "fanfold.labels" $ }}
{{- range until (int .Values.replicas) }}
{{- $pod := printf "%s-%d" (include "fanfold.name" $) . }}
---
{{ include "fanfold.loadBalancer" (list $ $pod) }}
  selector: {statefulset.kubernetes.io/pod-name: {{ $pod }}}
  publishNotReadyAddresses: true # a node may lead partitions while it starts or stops
{{- end }}
{{- end }}
{{- end }}

{{/* A Service for HOST.DOMAIN, up to its first port. Takes (list ROOT HOST). */}}
{{- define "fanfold.loadBalancer" }}
{{- $external := (first .).Values.external }}
{{- $dns := dict "external-dns.alpha.kubernetes.io/hostname" (printf "%s.%s" (last .) $external.domain) -}}
apiVersion: v1
kind: Service
metadata:
  name: {{ last . }}-external
  labels: {{ include "fanfold.labels" (first .) }}
  annotations: {{ merge $dns $external.annotations | toJson }}
spec:
  type: LoadBalancer
  {{- with $external.sourceRanges }}
  loadBalancerSourceRanges: {{ toJson . }}
  {{- end }}
  ports:
    - {name: kafka, port: 9095, targetPort: external}
{{- end }}
