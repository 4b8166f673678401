{{- include "fanfold.render" (list . "fanfold.check") }}

{{- define "fanfold.check" }}
{{- $events := "pre-install,pre-upgrade,pre-rollback" }}
# Fails before any node is touched, if the new image refuses the new settings or the cluster is not well.
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ include "fanfold.name" $ }}-check
  labels: {{ include "fanfold.labels" $ }}
  {{- include "fanfold.hook" (list $events 2) | nindent 2 }}
spec:
  backoffLimit: 0
  template:
    spec:
      {{- include "fanfold.jobPod" . | nindent 6 }}
        {{- if .Values.declared }}
        - {name: declared, configMap: {name: {{ include "fanfold.name" $ }}-check}}
        {{- end }}
      containers:
        - name: settings
          args:
            - serve
            - --check
            {{- if .Values.secure }}
            - --set=ssl.keystore.location=/secrets/tls/tls.crt # then the check does not read it
            {{- end }}
            {{- include "fanfold.flags" . | nindent 12 }}
          {{- include "fanfold.jobContainer" . | nindent 10 }}
            {{- if .Values.declared }}
            - {name: declared, mountPath: /declared, readOnly: true}
            {{- end }}
        {{- if .Values.upgrade.checkCluster }}
        - name: cluster
          args:
            - chart
            - pre-upgrade
            - --brokers={{ include "fanfold.host" . }}:9092
            - --nodes={{ .Values.replicas }}
            - --within={{ int .Values.upgrade.waitSeconds }}s
          {{- include "fanfold.jobContainer" . | nindent 10 }}
        {{- end }}
{{- if .Values.declared }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "fanfold.name" $ }}-check
  labels: {{ include "fanfold.labels" $ }}
  {{- include "fanfold.hook" (list $events 0) | nindent 2 }}
{{ include "fanfold.declared" . }}
{{- end }}
{{- end }}
