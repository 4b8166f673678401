{{/* An authority and a certificate for each Secret. Takes (list ROOT HOSTS_BY_SECRET). */}}
{{- define "fanfold.certManager" }}
{{- $labels := include "fanfold.labels" (first .) }}
{{- $selfSigned := print (include "fanfold.name" (first .)) "-self-signed" }}
---
apiVersion: cert-manager.io/v1
kind: Issuer
metadata: {name: {{ $selfSigned }}, labels: {{ $labels }}}
spec:
  selfSigned: {}
{{- range $secret, $hosts := last . }}
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata: {name: {{ $secret }}-ca, labels: {{ $labels }}}
spec:
  isCA: true
  commonName: {{ $secret }}-ca
  secretName: {{ $secret }}-ca
  duration: 87600h
  privateKey: {algorithm: ECDSA, rotationPolicy: Never} # clients go on trusting it after a renewal
  issuerRef: {name: {{ $selfSigned }}}
---
apiVersion: cert-manager.io/v1
kind: Issuer
metadata: {name: {{ $secret }}, labels: {{ $labels }}}
spec:
  ca: {secretName: {{ $secret }}-ca}
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata: {name: {{ $secret }}, labels: {{ $labels }}}
spec:
  commonName: {{ $secret }}
  secretName: {{ $secret }}
  dnsNames: {{ splitList "," $hosts | toJson }}
  duration: 8760h
  usages: [digital signature, server auth, client auth]
  privateKey: {algorithm: ECDSA, encoding: PKCS8}
  issuerRef: {name: {{ $secret }}}
{{- end }}
{{- end }}
