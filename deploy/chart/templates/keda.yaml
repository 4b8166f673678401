{{- include "fanfold.render" (list . "fanfold.keda") }}

{{- define "fanfold.keda" }}
{{- if and .Values.keda.enabled .Values.secure }}
apiVersion: keda.sh/v1alpha1
kind: TriggerAuthentication
metadata:
  name: {{ include "fanfold.name" $ }}
  labels: {{ include "fanfold.labels" $ }}
spec:
  secretTargetRef:
    - {parameter: caCert, name: {{ include "fanfold.tlsSecret" . }}, key: ca.crt}
    - {parameter: tlsClientCert, name: {{ include "fanfold.monitoringSecret" . }}, key: tls.crt}
    - {parameter: tlsClientKey, name: {{ include "fanfold.monitoringSecret" . }}, key: tls.key}
{{- end }}
{{- range .Values.keda.workers }}
---
apiVersion: keda.sh/v1alpha1
kind: ScaledObject
metadata:
  name: {{ .deployment }}
  labels: {{ include "fanfold.labels" $ }}
spec:
  scaleTargetRef: {name: {{ .deployment }}}
  minReplicaCount: {{ int .min }}
  maxReplicaCount: {{ int .max }}
  triggers:
    - type: external-push
      metadata:
        scalerAddress: {{ include "fanfold.host" $ }}:9094
        group: {{ quote .group }}
      {{- if $.Values.secure }}
      authenticationRef: {name: {{ include "fanfold.name" $ }}}
      {{- end }}
  advanced:
    horizontalPodAutoscalerConfig:
      behavior:
        # The advice is steady already: more smoothing would only make it late.
        scaleDown: {stabilizationWindowSeconds: 0}
{{- end }}
{{- end }}
