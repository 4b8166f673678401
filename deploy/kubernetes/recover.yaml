# Looks at one node's metadata after a majority of them was lost for good, while no
# node runs, and prints what it has. See docs/operation/kubernetes.md, "Recovery".
#
# For another node, change the name of the claim; to make the node's metadata those
# of the cluster, add --execute to the arguments.
apiVersion: v1
kind: Pod
metadata:
  name: fanfold-recover
spec:
  restartPolicy: Never
  automountServiceAccountToken: false
  securityContext:
    runAsNonRoot: true
    runAsUser: 65532 # on OpenShift, remove this line and the next two
    runAsGroup: 65532
    fsGroup: 65532
    seccompProfile: {type: RuntimeDefault}
  containers:
    - name: recover
      image: fanfold:0.9.0
      imagePullPolicy: IfNotPresent
      args: [cluster, recover, --metadata, --data-dir=/data]
      securityContext:
        allowPrivilegeEscalation: false
        readOnlyRootFilesystem: true
        capabilities: {drop: [ALL]}
      volumeMounts:
        - {name: data, mountPath: /data}
  volumes:
    - name: data
      persistentVolumeClaim: {claimName: data-fanfold-0}
