# KEDA runs as many consumers as Fanfold advises. docs/guides/scaling.md explains it, and
# docs/operation/kubernetes.md how KEDA gets its certificate. Nodes without logins need none:
# leave out authenticationRef and the TriggerAuthentication then.
#
#   kubectl apply -f deploy/kubernetes/scaledobject.yaml
apiVersion: keda.sh/v1alpha1
kind: ScaledObject
metadata:
  name: email-workers
spec:
  scaleTargetRef:
    name: email-workers # your Deployment of consumers
  minReplicaCount: 0
  maxReplicaCount: 50
  triggers:
    - type: external-push # "external" wakes consumers at the next poll instead of within seconds
      metadata:
        scalerAddress: fanfold.fanfold:9094 # service and namespace of the brokers
        group: emails # a share group or a consumer group
      authenticationRef: {name: fanfold}
  advanced:
    horizontalPodAutoscalerConfig:
      behavior:
        # The advice is steady already: more smoothing would only make it late.
        scaleDown: {stabilizationWindowSeconds: 0}
---
apiVersion: keda.sh/v1alpha1
kind: TriggerAuthentication
metadata:
  name: fanfold
spec:
  secretTargetRef:
    - {parameter: caCert, name: fanfold-keda, key: ca.crt}
    - {parameter: tlsClientCert, name: fanfold-keda, key: tls.crt}
    - {parameter: tlsClientKey, name: fanfold-keda, key: tls.key}
