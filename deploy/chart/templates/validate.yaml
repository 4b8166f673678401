{{- /* What values.schema.json cannot say in a helpful way. */}}
{{- if eq (int .Values.replicas) 2 }}
{{- fail "replicas: two nodes survive no failure; use 1, or 3 and more" }}
{{- end }}
{{- if not (regexMatch "^[a-z][a-z0-9-]{0,39}$" (include "fanfold.name" .)) }}
{{- fail "the release's name must begin with a letter, and have at most 40 letters, digits and hyphens; or set fullnameOverride to such a name" }}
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
{{- if and (kindIs "string" .Values.declared) (regexMatch `^[\w./-]+$` (toString .Values.declared)) }}
{{- fail "declared is the name of a file; use --set-file in place of --set" }}
{{- end }}
{{- range $key, $fields := .Values.merge }}
{{- if and (hasPrefix "StatefulSet" $key) (dig "spec" "template" "spec" "containers" false $fields) }}
{{- fail "merge would replace the nodes' container; add a sidecar to initContainers, with restartPolicy: Always" }}
{{- end }}
{{- end }}
{{- /* KIND/NAME in merge must be an object that is rendered. The schema checks a KIND alone. */}}
{{- $objects := list }}
{{- range list "backup" "check" "external" "finish" "keda" "metrics" "nodes" "secrets" "services" }}
{{- range include (print "fanfold." .) $ | splitList "\n---\n" }}
{{- $object := fromYaml . }}
{{- with $object.kind }}{{ $objects = append $objects (printf "%s/%s" . $object.metadata.name) }}{{ end }}
{{- end }}
{{- end }}
{{- range keys (.Values.merge | default dict) }}
{{- if and (contains "/" .) (not (has . $objects)) }}
{{- fail (printf "merge: with these values there is no %s; the objects are: %s" . (uniq $objects | sortAlpha | join ", ")) }}
{{- end }}
{{- end }}
