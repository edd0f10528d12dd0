{{- $name := include "rollcall.fullname" . }}
{{- with and (.Values.ingress).enabled .Values.ingress }}
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: {{ $name }}
  labels:
    {{- include "rollcall.labels" $ | nindent 4 }}
  {{- with .annotations }}
  annotations:
    {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  {{- with .className }}
  ingressClassName: {{ quote . }}
  {{- end }}
  {{- with .tls }}
  tls:
    {{- toYaml . | nindent 4 }}
  {{- end }}
  rules:
    {{- range .hosts }}
    - host: {{ quote .host }}
      http:
        paths:
          {{- range .paths | default (list dict) }}
          - path: {{ .path | default "/" | quote }}
            pathType: {{ .pathType | default "Prefix" }}
            backend: {service: {name: {{ $name }}-api, port: {name: clients}}}
          {{- end }}
    {{- else }}{{ fail "with ingress.enabled, set ingress.hosts" }}
    {{- end }}
{{- end }}
{{- with and (.Values.httpRoute).enabled .Values.httpRoute }}
---
apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata:
  name: {{ $name }}
  labels:
    {{- include "rollcall.labels" $ | nindent 4 }}
  {{- with .annotations }}
  annotations:
    {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  {{- if not .parentRefs }}{{ fail "with httpRoute.enabled, set httpRoute.parentRefs" }}{{ end }}
  {{- pick . "parentRefs" "hostnames" | toYaml | nindent 2 }}
  rules:
    {{- $backend := dict "name" (printf "%s-api" $name) "port" (include "rollcall.port" $ | int) }}
    {{- range .rules | default (list dict) }}
    {{- list (set (deepCopy .) "backendRefs" (list $backend)) | toYaml | nindent 4 }}
    {{- end }}
{{- end }}
