# The values of deploy/kubernetes/fanfold.yaml. Use them to hand such an installation over to Helm.
admin: {existingSecret: fanfold-admin}
tls: {existingSecret: fanfold-tls}
