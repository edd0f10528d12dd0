{{- /*
Two certificates of cert-manager, each for all pods. The peers get an authority of their own, because every holder of its
certificates can act as a node.
*/}}
{{- if and .Values.tls.enabled .Values.tls.issuer }}
{{- $name := include "rollcall.fullname" . }}
{{- $nodes := printf "%s.%s.svc" $name .Release.Namespace }}
{{- $api := printf "%s-api" $name }}
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  name: {{ $name }}-tls
  labels: {app: {{ $name }}}
spec:
  secretName: {{ include "rollcall.secret" . }}
  issuerRef:
    {{- toYaml .Values.tls.issuer | nindent 4 }}
  privateKey: {algorithm: ECDSA, size: 256}
  usages: [digital signature, server auth, client auth]
  dnsNames:
    - "*.{{ $nodes }}"
    - "*.{{ $nodes }}.cluster.local"
    - {{ $name }}
    - {{ $name }}.{{ .Release.Namespace }}
    - {{ $nodes }}
    - {{ $nodes }}.cluster.local
    - {{ $api }}
    - {{ $api }}.{{ .Release.Namespace }}
    - {{ $api }}.{{ .Release.Namespace }}.svc
    - {{ $api }}.{{ .Release.Namespace }}.svc.cluster.local
    # For `kubectl port-forward`.
    - localhost
  ipAddresses: [127.0.0.1]
---
apiVersion: cert-manager.io/v1
kind: Issuer
metadata:
  name: {{ $name }}-peer-root
  labels: {app: {{ $name }}}
spec:
  selfSigned: {}
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  name: {{ $name }}-peer-ca
  labels: {app: {{ $name }}}
spec:
  secretName: {{ $name }}-peer-ca
  issuerRef: {kind: Issuer, name: {{ $name }}-peer-root}
  isCA: true
  commonName: {{ $name }} peers
  duration: 87600h
  # With the same key, the renewed authority accepts the certificates that it signed before.
  privateKey: {algorithm: ECDSA, size: 256, rotationPolicy: Never}
---
apiVersion: cert-manager.io/v1
kind: Issuer
metadata:
  name: {{ $name }}-peer-ca
  labels: {app: {{ $name }}}
spec:
  ca: {secretName: {{ $name }}-peer-ca}
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  name: {{ $name }}-peer-tls
  labels: {app: {{ $name }}}
spec:
  secretName: {{ include "rollcall.peerSecret" . }}
  issuerRef: {kind: Issuer, name: {{ $name }}-peer-ca}
  privateKey: {algorithm: ECDSA, size: 256}
  usages: [digital signature, server auth, client auth]
  dnsNames: ["*.{{ $nodes }}"]
{{- end }}
