{{- include "fanfold.render" (list . "fanfold.finish") }}

{{- define "fanfold.finish" }}
{{- if or .Values.declared (gt (int .Values.replicas) 3) }}
{{- $brokers := printf "--brokers=%s:9092" (include "fanfold.host" .) }}
# Gives new nodes their replicas, and applies the declared file without a restart.
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ include "fanfold.name" $ }}-finish
  labels: {{ include "fanfold.labels" $ }}
  {{- include "fanfold.hook" (list "post-install,post-upgrade,post-rollback" 0) | nindent 2 }}
spec:
  backoffLimit: 2 # nodes may be restarting
  activeDeadlineSeconds: 3600
  template:
    spec:
      {{- include "fanfold.jobPod" . | nindent 6 }}
        {{- if .Values.declared }}
        - {name: declared, configMap: {name: {{ include "fanfold.name" $ }}-declared}}
        {{- end }}
      {{ empty .Values.declared | ternary "containers" "initContainers" }}:
        - name: nodes
          args:
            - chart
            - post-upgrade
            - {{ $brokers }}
            - --nodes={{ .Values.replicas }}
            - --timeout=2m
            {{- /* Without --wait, Helm starts this Job while nodes still lack the settings that entries of the file need. */}}
            {{- if .Values.sqs }}
            - --needs=sqs.listener=0.0.0.0:9324
            {{- end }}
            {{- if .Values.amqp }}
            - --needs=amqp.listener=0.0.0.0:5672
            {{- end }}
            {{- range $name, $value := pick .Values.settings "remote.storage.url" "push.allowed.hosts" "sns.http.allowed.hosts" }}
            - {{ printf "--needs=%s=%s" $name $value | quote }}
            {{- end }}
          {{- include "fanfold.jobContainer" . | nindent 10 }}
      {{- if .Values.declared }}
      containers:
        - name: apply
          args: [apply, -f, /declared/declared.yaml, {{ quote $brokers }}, --yes={{ .Values.upgrade.confirmDeclared }}]
          {{- include "fanfold.jobContainer" . | nindent 10 }}
            - {name: declared, mountPath: /declared, readOnly: true}
      {{- end }}
{{- end }}
{{- end }}
