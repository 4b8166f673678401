{{- include "fanfold.render" (list . "fanfold.nodes") }}

{{- define "fanfold.nodes" }}
# Each pod is a node, with the pod's ordinal as its id, and its own DNS name and volume.
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ include "fanfold.name" $ }}
  labels: {{ include "fanfold.labels" $ }}
spec:
  serviceName: {{ include "fanfold.name" $ }}-nodes
  replicas: {{ .Values.replicas }}
  # All at once: a cluster forms when all of its seeds are there.
  podManagementPolicy: Parallel
  # Without an explicit partition, a pod that is deleted during an update can come back with the old image.
  updateStrategy: {type: RollingUpdate, rollingUpdate: {partition: 0}}
  minReadySeconds: 10
  # Data stays when the set is deleted or scaled down: decommission first.
  persistentVolumeClaimRetentionPolicy: {whenDeleted: Retain, whenScaled: Retain}
  selector:
    matchLabels: {{ include "fanfold.labels" $ }}
  template:
    metadata:
      labels: {{ include "fanfold.labels" $ }}
    spec:
      {{- include "fanfold.pod" . | nindent 6 }}
      automountServiceAccountToken: false
      # The limit for preStop. In a healthy cluster a node stops within seconds.
      terminationGracePeriodSeconds: {{ int .Values.terminationGracePeriodSeconds }}
      {{- if .Values.oneNodePerMachine }}
      affinity:
        podAntiAffinity:
          # Two nodes on one machine would be lost together, and the majority with them.
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: {{ include "fanfold.labels" $ }}
      {{- end }}
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: topology.kubernetes.io/zone
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {{ include "fanfold.labels" $ }}
      containers:
        - name: fanfold
          args:
            - serve
            - --node-id=hostname
            {{- include "fanfold.flags" . | nindent 12 }}
          {{- include "fanfold.container" (dict "Values" .Values "Chart" .Chart "isNode" true) | nindent 10 }}
            - {name: pod, mountPath: /pod, readOnly: true}
            {{- if include "fanfold.monitoringSecret" . }}
            - {name: monitoring, mountPath: /secrets/monitoring, readOnly: true}
            {{- end }}
            {{- if .Values.declared }}
            - {name: declared, mountPath: /declared, readOnly: true}
            {{- end }}
          ports:
            - {name: kafka, containerPort: 9092}
            - {name: peers, containerPort: 9093}
            - {name: http, containerPort: 9094}
            - {name: sqs, containerPort: 9324}
            - {name: amqp, containerPort: 5672}
            {{- if .Values.external.domain }}
            - {name: external, containerPort: 9095}
            {{- end }}
          # An update deletes pods even while another one is down, and ignores the disruption
          # budget. So the node keeps running until the majority can do without it, or until
          # the pod gets the annotation fanfold/force-stop=true.
          lifecycle:
            preStop:
              exec: {command: [/fanfold, chart, pre-stop, /pod/force-stop]}
          # A node that waits for its cluster, or has a broken disk, is alive: a restart would not help.
          livenessProbe:
            exec: {command: [/fanfold, health, --live]}
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
            terminationGracePeriodSeconds: 60
          # A node is ready when its metadata and its replicas have caught up.
          readinessProbe:
            exec: {command: [/fanfold, health]}
            periodSeconds: 5
            timeoutSeconds: 5
            failureThreshold: 2
          resources: {{- toYaml .Values.resources | nindent 12 }}
      volumes:
        - name: pod
          downwardAPI:
            items:
              - path: force-stop
                fieldRef: {fieldPath: "metadata.annotations['fanfold/force-stop']"}
        {{- if .Values.secure }}
        - name: tls
          secret: {secretName: {{ include "fanfold.tlsSecret" . }}, defaultMode: 0440}
        - name: admin
          secret: {secretName: {{ include "fanfold.adminSecret" . }}, defaultMode: 0440}
        {{- end }}
        {{- with include "fanfold.monitoringSecret" . }}
        - name: monitoring
          secret: {secretName: {{ . }}, items: [{key: ca.crt, path: ca.crt}]}
        {{- end }}
        {{- if .Values.declared }}
        - {name: declared, configMap: {name: {{ include "fanfold.name" $ }}-declared}}
        {{- end }}
        {{- range .Values.volumes }}
        - {{ toJson . }}
        {{- end }}
  volumeClaimTemplates:
    - metadata:
        name: data
        labels: {{ include "fanfold.labels" $ }}
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.storage.className }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources:
          requests: {storage: {{ .Values.storage.size }}}
---
# One node at a time is taken down for maintenance, and none while another one is not ready.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ include "fanfold.name" $ }}
  labels: {{ include "fanfold.labels" $ }}
spec:
  maxUnavailable: 1
  unhealthyPodEvictionPolicy: IfHealthyBudget
  selector:
    matchLabels: {{ include "fanfold.labels" $ }}
{{- if .Values.declared }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "fanfold.name" $ }}-declared
  labels: {{ include "fanfold.labels" $ }}
{{ include "fanfold.declared" . }}
{{- end }}
{{- end }}
