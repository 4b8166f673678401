{{/* The flags of `fanfold serve`. From three nodes on they do not depend on the number, so scaling restarts no pod. */}}
{{- define "fanfold.flags" }}
{{- $name := include "fanfold.name" . }}
{{- $host := printf "$(POD_NAME).%s-nodes.$(POD_NAMESPACE).svc.%s" $name .Values.clusterDomain }}
{{- $seeds := list }}
{{- range until (min 3 .Values.replicas | int) }}
{{- $seeds = append $seeds (printf "%s-%d.%s-nodes:9093" $name . $name) }}
{{- end -}}
- --data-dir=/data
{{- with .Values.external.domain }}
- --listen=SASL_SSL://0.0.0.0:9092,EXTERNAL://0.0.0.0:9095
- --advertise=SASL_SSL://{{ $host }}:9092,EXTERNAL://$(POD_NAME).{{ . }}:9095
{{- else }}
- --listen=0.0.0.0:9092
- --advertise={{ $host }}:9092
{{- end }}
- --peer-listen=0.0.0.0:9093
- --peer-advertise={{ $host }}:9093
- --http-listen=0.0.0.0:9094
- --seeds={{ join "," $seeds }}
{{- if .Values.secure }}
# Volumes of a cluster that was made without logins go on without them.
- --secure=new
- --peer-tls=/secrets/tls
- --admin-password-file=/secrets/admin/password
{{- end }}
# For clients of SQS and SNS, and of RabbitMQ:
{{ if not .Values.sqs }}# {{ end }}- --sqs=0.0.0.0:9324
{{ if not .Values.amqp }}# {{ end }}- --amqp=0.0.0.0:5672
{{- if .Values.declared }}
- --apply=/declared/declared.yaml
{{- end }}
- --log-level={{ .Values.logLevel }}
- --log-format=json
{{- range $setting, $value := mergeOverwrite (include "fanfold.settings" . | fromYaml) .Values.settings }}
{{- /* Helm reads numbers as floats, and would print 604800000 as 6.048e+08. */}}
- {{ printf "--set=%s=%s" $setting (kindIs "string" $value | ternary $value (toJson $value)) | quote }}
{{- end }}
{{- end }}

{{/* Settings that follow from other values. The value "settings" wins over them. */}}
{{- define "fanfold.settings" }}
default.replication.factor: {{ min 3 .Values.replicas }}
min.insync.replicas: {{ min 2 .Values.replicas }}
{{- with .Values.external.domain }}
listener.security.protocol.map: SASL_SSL:SASL_SSL,EXTERNAL:SASL_SSL
{{- end }}
{{- if include "fanfold.monitoringSecret" . }}
http.ssl.truststore.location: /secrets/monitoring/ca.crt
{{- end }}
{{- if not .Values.secure }}
console.anonymous: true
http.api.anonymous: true
sqs.anonymous: {{ .Values.sqs }}
amqp.anonymous: {{ .Values.amqp }}
{{- end }}
{{- end }}
