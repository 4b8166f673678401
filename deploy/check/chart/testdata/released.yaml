# The manifest of the last release before the chart, without its comments.
apiVersion: v1
kind: Service
metadata:
  name: fanfold-nodes
  labels: {app.kubernetes.io/name: fanfold}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {app.kubernetes.io/name: fanfold}
  ports:
    - {name: kafka, port: 9092, targetPort: kafka}
    - {name: peers, port: 9093, targetPort: peers}
    - {name: http, port: 9094, targetPort: http}
---
apiVersion: v1
kind: Service
metadata:
  name: fanfold
  labels: {app.kubernetes.io/name: fanfold}
spec:
  selector: {app.kubernetes.io/name: fanfold}
  ports:
    - {name: kafka, port: 9092, targetPort: kafka}
    - {name: http, port: 9094, targetPort: http}
    - {name: sqs, port: 9324, targetPort: sqs}
    - {name: amqp, port: 5672, targetPort: amqp}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: fanfold
  labels: {app.kubernetes.io/name: fanfold}
spec:
  serviceName: fanfold-nodes
  replicas: 3
  podManagementPolicy: Parallel
  updateStrategy: {type: RollingUpdate}
  minReadySeconds: 10
  persistentVolumeClaimRetentionPolicy: {whenDeleted: Retain, whenScaled: Retain}
  selector:
    matchLabels: {app.kubernetes.io/name: fanfold}
  template:
    metadata:
      labels: {app.kubernetes.io/name: fanfold}
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false # its variables would be named FANFOLD_…
      terminationGracePeriodSeconds: 60
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: {app.kubernetes.io/name: fanfold}
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: topology.kubernetes.io/zone
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {app.kubernetes.io/name: fanfold}
      containers:
        - name: fanfold
          image: fanfold:local
          imagePullPolicy: IfNotPresent
          args:
            - serve
            - --node-id=hostname
            - --data-dir=/data
            - --listen=0.0.0.0:9092
            - --advertise=$(POD_NAME).fanfold-nodes.$(POD_NAMESPACE).svc.cluster.local:9092
            - --peer-listen=0.0.0.0:9093
            - --peer-advertise=$(POD_NAME).fanfold-nodes.$(POD_NAMESPACE).svc.cluster.local:9093
            - --http-listen=0.0.0.0:9094
            - --seeds=fanfold-0.fanfold-nodes:9093,fanfold-1.fanfold-nodes:9093,fanfold-2.fanfold-nodes:9093
            - --set=default.replication.factor=3
            - --set=min.insync.replicas=2
            - --secure=new
            - --peer-tls=/secrets/tls
            - --admin-password-file=/secrets/admin/password
            - --log-level=info
            - --log-format=json
          env:
            - name: POD_NAME
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - name: POD_NAMESPACE
              valueFrom: {fieldRef: {fieldPath: metadata.namespace}}
            - {name: FANFOLD_USER, value: admin}
            - {name: FANFOLD_PASSWORD_FILE, value: /secrets/admin/password}
            - {name: FANFOLD_TLS_CA, value: /secrets/tls/ca.crt}
          ports:
            - {name: kafka, containerPort: 9092}
            - {name: peers, containerPort: 9093}
            - {name: http, containerPort: 9094}
            - {name: sqs, containerPort: 9324}
            - {name: amqp, containerPort: 5672}
          livenessProbe:
            exec: {command: [/fanfold, health, --live]}
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            exec: {command: [/fanfold, health]}
            periodSeconds: 5
            timeoutSeconds: 5
            failureThreshold: 2
          resources:
            requests: {cpu: 500m, memory: 512Mi}
            limits: {memory: 2Gi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /data}
            - {name: tls, mountPath: /secrets/tls, readOnly: true}
            - {name: admin, mountPath: /secrets/admin, readOnly: true}
      volumes:
        - name: tls
          secret: {secretName: fanfold-tls, defaultMode: 0440}
        - name: admin
          secret: {secretName: fanfold-admin, defaultMode: 0440}
  volumeClaimTemplates:
    - metadata:
        name: data
        labels: {app.kubernetes.io/name: fanfold}
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 20Gi}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: fanfold
  labels: {app.kubernetes.io/name: fanfold}
spec:
  maxUnavailable: 1
  unhealthyPodEvictionPolicy: IfHealthyBudget
  selector:
    matchLabels: {app.kubernetes.io/name: fanfold}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: fanfold
  labels: {app.kubernetes.io/name: fanfold}
spec:
  podSelector:
    matchLabels: {app.kubernetes.io/name: fanfold}
  policyTypes: [Ingress]
  ingress:
    - ports:
        - {protocol: TCP, port: kafka}
        - {protocol: TCP, port: http}
        - {protocol: TCP, port: sqs}
        - {protocol: TCP, port: amqp}
    - from:
        - podSelector:
            matchLabels: {app.kubernetes.io/name: fanfold}
      ports:
        - {protocol: TCP, port: peers}
