{{- include "fanfold.render" (list . "fanfold.backup") }}

{{- define "fanfold.backup" }}
{{- with .Values.backup }}
{{- if .schedule }}
{{- $target := .url | default "/backup/fanfold" | quote }}
{{- $container := include "fanfold.jobContainer" (dict "Values" $.Values "Chart" $.Chart "envFrom" .envFrom) }}
{{- if .existingClaim }}
{{- $container = print $container "\n  - {name: backup, mountPath: /backup}" }}
{{- end }}
# Old backups are removed only after a new one has succeeded.
apiVersion: batch/v1
kind: CronJob
metadata:
  name: {{ include "fanfold.name" $ }}-backup
  labels: {{ include "fanfold.labels" $ }}
spec:
  schedule: {{ quote .schedule }}
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      backoffLimit: 2
      template:
        spec:
          {{- include "fanfold.jobPod" $ | nindent 10 }}
            {{- with .existingClaim }}
            - {name: backup, persistentVolumeClaim: {claimName: {{ quote . }}}}
            {{- end }}
          initContainers:
            - name: create
              args: [backup, create, {{ $target }}, "--brokers={{ include "fanfold.host" $ }}:9092"]
              {{- nindent 14 $container }}
          containers:
            - name: prune
              args: [backup, prune, {{ $target }}, --keep={{ int .keep }}]
              {{- nindent 14 $container }}
{{- end }}
{{- end }}
{{- end }}
