{{- if .Values.serviceMonitor.enabled }}
{{- $name := include "rollcall.fullname" . }}
{{- $secret := include "rollcall.secret" . }}
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: {{ $name }}
  labels:
    app: {{ $name }}
    {{- with .Values.serviceMonitor.labels }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
spec:
  # This service has all nodes, also those that are not ready.
  selector:
    matchLabels: {app: {{ $name }}, service: nodes}
  endpoints:
    - port: clients
      # A restarted pod has another address, but is the same node.
      relabelings:
        - {sourceLabels: [__meta_kubernetes_pod_name], targetLabel: instance}
      {{- if .Values.tls.enabled }}
      scheme: https
      tlsConfig:
        serverName: {{ $name }}-0.{{ $name }}.{{ .Release.Namespace }}.svc
        ca: {secret: {name: {{ $secret }}, key: ca.crt}}
        {{- if .Values.tls.clientCertificates }}
        cert: {secret: {name: {{ $secret }}, key: tls.crt}}
        keySecret: {name: {{ $secret }}, key: tls.key}
        {{- end }}
      {{- end }}
      {{- with .Values.tokenSecret }}
      authorization: {credentials: {name: {{ . }}, key: token}}
      {{- end }}
{{- end }}
