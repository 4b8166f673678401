{{- include "fanfold.render" (list . "fanfold.services") }}

{{- define "fanfold.services" }}
# The nodes, each by its name: {{ include "fanfold.name" $ }}-0.{{ include "fanfold.name" $ }}-nodes. Clients and peers connect
# there. Names must be found before pods are ready: nodes become ready together.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "fanfold.name" $ }}-nodes
  labels: {{ include "fanfold.labels" $ }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {{ include "fanfold.labels" $ }}
  ports:
    - {name: kafka, port: 9092, targetPort: kafka}
    - {name: peers, port: 9093, targetPort: peers}
    - {name: http, port: 9094, targetPort: http}
---
# Where clients begin: any node that is ready. The ports sqs and amqp answer once they are turned on.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "fanfold.name" $ }}
  labels: {{ include "fanfold.labels" $ }}
spec:
  selector: {{ include "fanfold.labels" $ }}
  ports:
    - {name: kafka, port: 9092, targetPort: kafka}
    - {name: http, port: 9094, targetPort: http}
    - {name: sqs, port: 9324, targetPort: sqs}
    - {name: amqp, port: 5672, targetPort: amqp}
{{- if .Values.networkPolicy }}
---
# Only nodes reach the peer port, if the cluster's network enforces policies.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ include "fanfold.name" $ }}
  labels: {{ include "fanfold.labels" $ }}
spec:
  podSelector:
    matchLabels: {{ include "fanfold.labels" $ }}
  policyTypes: [Ingress]
  ingress:
    - ports:
        - {protocol: TCP, port: kafka}
        - {protocol: TCP, port: http}
        - {protocol: TCP, port: sqs}
        - {protocol: TCP, port: amqp}
        {{- if .Values.external.domain }}
        - {protocol: TCP, port: external}
        {{- end }}
    - from:
        - podSelector:
            matchLabels: {{ include "fanfold.labels" $ }}
      ports:
        - {protocol: TCP, port: peers}
{{- end }}
{{- end }}
