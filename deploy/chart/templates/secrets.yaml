{{- include "fanfold.render" (list . "fanfold.secrets") }}

{{- define "fanfold.secrets" }}
{{- if .Values.secure }}
{{- $certificates := dict }}
{{- if not .Values.tls.existingSecret }}
{{- $_ := set $certificates (include "fanfold.tlsSecret" .) (include "fanfold.hosts" .) }}
{{- end }}
{{- with include "fanfold.monitoringSecret" . }}
{{- $_ := set $certificates . "monitoring" }}
{{- end }}
{{- if .Values.tls.certManager }}
{{- include "fanfold.certManager" (list . $certificates) }}
{{- $certificates = dict }}
{{- end }}
{{- $password := empty .Values.admin.existingSecret | ternary (include "fanfold.adminSecret" .) "" }}
{{- if or $password $certificates }}
{{- $events := "pre-install,pre-upgrade" }}
{{- $job := dict "root" . "name" (print (include "fanfold.name" .) "-secrets") "password" $password "certificates" $certificates }}
{{- include "fanfold.secretsAccount" (set $job "hook" (include "fanfold.hook" (list $events 0))) }}
---
# The Secrets do not belong to the release. Like the volumes, they stay when it is uninstalled.
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $job.name }}
  labels: {{ include "fanfold.labels" $ }}
  {{- include "fanfold.hook" (list $events 1) | nindent 2 }}
spec: {{- include "fanfold.secretsJob" $job | nindent 2 }}
{{- end }}
{{- if $certificates }}
{{- $job := dict "root" . "name" (print (include "fanfold.name" .) "-renew") "certificates" $certificates }}
{{- include "fanfold.secretsAccount" $job }}
---
apiVersion: batch/v1
kind: CronJob
metadata:
  name: {{ $job.name }}
  labels: {{ include "fanfold.labels" $ }}
spec:
  schedule: "@weekly"
  concurrencyPolicy: Forbid
  jobTemplate:
    spec: {{- include "fanfold.secretsJob" $job | nindent 6 }}
{{- end }}
{{- end }}
{{- end }}

{{- define "fanfold.secretsJob" -}}
backoffLimit: 1
template:
  spec:
    {{- include "fanfold.pod" .root | nindent 4 }}
    restartPolicy: Never
    serviceAccountName: {{ .name }}
    volumes:
      - {name: tmp, emptyDir: {medium: Memory}}
    containers:
      - name: secrets
        args:
          - chart
          - secrets
          - /var/run/secrets/kubernetes.io/serviceaccount
          {{- with .password }}
          - --password={{ . }}
          {{- end }}
          {{- range $secret, $hosts := .certificates }}
          - --certificate={{ $secret }}={{ $hosts }}
          {{- end }}
        {{- include "fanfold.image" .root | nindent 8 }}
        {{- include "fanfold.jobResources" . | nindent 8 }}
        volumeMounts:
          - {name: tmp, mountPath: /tmp}
{{- end }}

{{/* The right to create cannot be limited to names, so only the hook has it, and only while it runs. */}}
{{- define "fanfold.secretsAccount" }}
{{- $names := list .password | compact }}
{{- range $secret, $_ := .certificates }}
{{- $names = concat $names (list $secret (print $secret "-ca")) }}
{{- end }}
{{- $metadata := printf "name: %s\nlabels: %s\n%s" .name (include "fanfold.labels" .root) (.hook | default "") | trim }}
---
apiVersion: v1
kind: ServiceAccount
metadata: {{- nindent 2 $metadata }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {{- nindent 2 $metadata }}
rules:
  - {apiGroups: [""], resources: [secrets], verbs: [get, update], resourceNames: {{ toJson $names }}}
  {{- if .hook }}
  - {apiGroups: [""], resources: [secrets], verbs: [create]}
  {{- end }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {{- nindent 2 $metadata }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ .name }}}
subjects:
  - {kind: ServiceAccount, name: {{ .name }}, namespace: {{ quote .root.Release.Namespace }}}
{{- end }}
