{{/* Renders the objects of a named template, with the value "merge". Takes (list ROOT TEMPLATE). */}}
{{- define "fanfold.render" }}
{{- $root := first . }}
{{- range $text := include (last .) $root | splitList "\n---\n" }}
{{- with $object := fromYaml $text }}
{{- with .Error }}{{ fail . }}{{ end }}
{{- range list .kind (printf "%s/%s" .kind .metadata.name) }}
{{- with get $root.Values.merge . }}
{{- $text = mergeOverwrite $object (deepCopy .) | toYaml }}
{{- end }}
{{- end }}
---
{{ trim $text }}
{{- end }}
{{- end }}
{{- end }}

{{/*
Begins all names. A subchart must not take the release's name: the application's pods often have it as
their label, so the Services and the NetworkPolicy would select them too.
*/}}
{{- define "fanfold.name" }}
{{- .Values.fullnameOverride | default (.Chart.IsRoot | ternary .Release.Name (print .Release.Name "-" .Chart.Name)) }}
{{- end }}

{{/* Also the selector of the nodes' pods, which Kubernetes does not let change. */}}
{{- define "fanfold.labels" -}}
{app.kubernetes.io/name: {{ include "fanfold.name" . }}}
{{- end }}

{{- define "fanfold.host" -}}
{{ include "fanfold.name" . }}.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}
{{- end }}

{{/* The DNS names of the nodes' certificate, separated by commas. */}}
{{- define "fanfold.hosts" }}
{{- $service := printf "%s.%s" (include "fanfold.name" .) .Release.Namespace -}}
*.{{ include "fanfold.name" . }}-nodes.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain -}}
,{{ $service }},{{ $service }}.svc,{{ include "fanfold.host" . }},localhost
{{- with .Values.external.domain }},*.{{ . }}{{ end }}
{{- range .Values.tls.hosts }},{{ . }}{{ end }}
{{- end }}

{{- define "fanfold.tlsSecret" }}
{{- .Values.tls.existingSecret | default (print (include "fanfold.name" .) "-tls") }}
{{- end }}

{{- define "fanfold.adminSecret" }}
{{- .Values.admin.existingSecret | default (print (include "fanfold.name" .) "-admin") }}
{{- end }}

{{/*
The Secret with the client certificate of KEDA and Prometheus, if they need one. It has its own
authority, because the nodes' authority lets its certificates into the cluster.
*/}}
{{- define "fanfold.monitoringSecret" }}
{{- if and .Values.secure (or .Values.keda.enabled .Values.metrics.podMonitor) }}{{ include "fanfold.name" . }}-monitoring{{ end }}
{{- end }}

{{/* The annotations of a hook. Takes (list EVENTS WEIGHT). A hook that fails stays, for its log. */}}
{{- define "fanfold.hook" -}}
annotations:
  helm.sh/hook: {{ first . }}
  helm.sh/hook-weight: {{ last . | quote }}
  helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
{{- end }}

{{- define "fanfold.declared" }}
{{- $text := .Values.declared }}
{{- if not (kindIs "string" $text) }}{{ $text = toYaml $text }}{{ end -}}
data: {{- dict "declared.yaml" $text | toYaml | nindent 2 }}
{{- end }}
