{{- /* What values.schema.json cannot say in a helpful way. */}}
{{- if eq (int .Values.replicas) 2 }}
{{- fail "replicas: two nodes survive no failure; use 1, or 3 and more" }}
{{- end }}
{{- if not (regexMatch "^[a-z][a-z0-9-]{0,39}$" .Release.Name) }}
{{- fail "the release's name must begin with a letter, and have at most 40 letters, digits and hyphens" }}
{{- end }}
{{- if and .Values.external.domain (not .Values.secure) }}
{{- fail "external.domain needs secure: true" }}
{{- end }}
{{- if and .Values.tls.existingSecret (or .Values.tls.certManager .Values.tls.hosts) }}
{{- fail "tls.existingSecret excludes tls.certManager and tls.hosts" }}
{{- end }}
{{- if and .Values.keda.workers (not .Values.keda.enabled) }}
{{- fail "keda.workers needs keda.enabled: true" }}
{{- end }}
{{- with .Values.backup }}
{{- if ne (list .url .existingClaim | compact | len) (list .schedule | compact | len) }}
{{- fail "backups need backup.schedule, and either backup.url or backup.existingClaim" }}
{{- end }}
{{- end }}
