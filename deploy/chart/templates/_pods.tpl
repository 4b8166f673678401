{{/* What all pods have. It meets the restricted Pod Security Standard. */}}
{{- define "fanfold.pod" -}}
enableServiceLinks: false # its variables would be named FANFOLD_…
securityContext:
  runAsNonRoot: true
  {{- if not .Values.openshift }}
  runAsUser: 65532
  runAsGroup: 65532
  fsGroup: 65532
  {{- end }}
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: {type: RuntimeDefault}
{{- range $field, $value := dict "imagePullSecrets" .Values.image.pullSecrets "nodeSelector" .Values.nodeSelector "tolerations" .Values.tolerations }}
{{- with $value }}
{{ $field }}: {{ toJson . }}
{{- end }}
{{- end }}
{{- end }}

{{- define "fanfold.image" -}}
image: {{ .Values.image.repository }}:{{ .Values.image.tag | default .Chart.AppVersion }}
imagePullPolicy: {{ .Values.image.pullPolicy }}
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: {drop: [ALL]}
{{- end }}

{{/* A container that is a node or talks to nodes. It ends with the mounts, so that callers can add some. */}}
{{- define "fanfold.container" -}}
{{ include "fanfold.image" . }}
env:
  - name: POD_NAME
    valueFrom: {fieldRef: {fieldPath: metadata.name}}
  - name: POD_NAMESPACE
    valueFrom: {fieldRef: {fieldPath: metadata.namespace}}
  {{- /* A server-side apply refuses a variable that is listed twice. */}}
  {{- $rack := and .isNode .Values.racksFromZones }}
  {{- range .Values.env }}{{ if eq .name "FANFOLD_BROKER_RACK" }}{{ $rack = false }}{{ end }}{{ end }}
  {{- if $rack }}
  # Kubernetes copies this label from the machine when it schedules the pod. Without the label, the node has no rack.
  - name: FANFOLD_BROKER_RACK
    valueFrom: {fieldRef: {fieldPath: "metadata.labels['topology.kubernetes.io/zone']"}}
  {{- end }}
  {{- if .Values.secure }}
  # With these, hooks and `kubectl exec` run the verbs of fanfold as the user admin.
  - {name: FANFOLD_USER, value: admin}
  - {name: FANFOLD_PASSWORD_FILE, value: /secrets/admin/password}
  - {name: FANFOLD_TLS_CA, value: /secrets/tls/ca.crt}
  {{- end }}
  {{- range .Values.env }}
  - {{ toJson . }}
  {{- end }}
{{- with concat .Values.envFrom (.envFrom | default list) }}
envFrom: {{ toJson . }}
{{- end }}
volumeMounts:
  - {name: data, mountPath: /data}
  {{- if .Values.secure }}
  - {name: tls, mountPath: /secrets/tls, readOnly: true}
  - {name: admin, mountPath: /secrets/admin, readOnly: true}
  {{- end }}
  {{- range .Values.volumeMounts }}
  - {{ toJson . }}
  {{- end }}
{{- end }}

{{- define "fanfold.jobResources" -}}
resources:
  requests: {cpu: 50m, memory: 64Mi}
  limits: {memory: 1Gi}
{{- end }}

{{- define "fanfold.jobContainer" -}}
{{ include "fanfold.jobResources" . }}
terminationMessagePolicy: FallbackToLogsOnError
{{ include "fanfold.container" . }}
{{- end }}

{{/* The pod of a Job that talks to nodes. It ends with the volumes, so that callers can add some. */}}
{{- define "fanfold.jobPod" -}}
{{ include "fanfold.pod" . }}
restartPolicy: Never
automountServiceAccountToken: false
volumes:
  - {name: data, emptyDir: {}}
  {{- if .Values.secure }}
  - name: tls # without the nodes' key. cert-manager makes the Secret only after the first hooks.
    secret:
      secretName: {{ include "fanfold.tlsSecret" . }}
      optional: {{ .Values.tls.certManager }}
      items: [{key: ca.crt, path: ca.crt}]
  - name: admin
    secret: {secretName: {{ include "fanfold.adminSecret" . }}, defaultMode: 0440}
  {{- end }}
  {{- range .Values.volumes }}
  - {{ toJson . }}
  {{- end }}
{{- end }}
