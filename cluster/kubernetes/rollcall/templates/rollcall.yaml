{{- include "rollcall.checkValues" . }}
{{- include "rollcall.checkChange" . }}
{{- include "rollcall.checkRestart" . }}
{{- $name := include "rollcall.fullname" . }}
{{- $labels := include "rollcall.labels" . }}
{{- $service := .Values.service | default dict -}}
# Gives each node a DNS name. Nodes advertise these names, because a restarted pod has another address.
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}
  labels:
    {{- $labels | nindent 4 }}
    service: nodes
  annotations: {rollcall/chart: {{ .Chart.Name }}}
spec:
  clusterIP: None
  # Nodes must find each other before they are ready.
  publishNotReadyAddresses: true
  selector: {app: {{ $name }}}
  ports:
    - {name: clients, port: 7900}
    - {name: peers, port: 7901}
---
# The service for clients. It contains only ready nodes.
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-api
  labels:
    {{- $labels | nindent 4 }}
  {{- with $service.annotations }}
  annotations:
    {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  {{- with $service.type }}
  type: {{ . }}
  {{- end }}
  selector: {app: {{ $name }}}
  ports:
    - {name: clients, port: {{ include "rollcall.port" . }}, targetPort: 7900}
    {{- range .Values.ports }}
    - {name: {{ .name }}, port: {{ .port }}, protocol: {{ .protocol | default "TCP" }}}
    {{- end }}
---
# `kubectl drain` evicts one node at a time, and none while another is not ready.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ $name }}
  labels:
    {{- $labels | nindent 4 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app: {{ $name }}}
---
{{- if .Values.networkPolicy.enabled }}
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ $name }}
  labels:
    {{- $labels | nindent 4 }}
spec:
  podSelector:
    matchLabels: {app: {{ $name }}}
  policyTypes: [Ingress]
  ingress:
    - from:
        - podSelector:
            matchLabels: {app: {{ $name }}}
      ports:
        - {protocol: TCP, port: 7900}
        - {protocol: TCP, port: 7901}
    - from:
        - podSelector:
            matchLabels: {rollcall-client: "true"}
        {{- with .Values.networkPolicy.from }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
      ports:
        - {protocol: TCP, port: 7900}
        {{- range .Values.ports }}
        - {protocol: {{ .protocol | default "TCP" }}, port: {{ .port }}}
        {{- end }}
    {{- if (.Values.dns).enabled }}
    {{- $coreDns := dict "namespaceSelector" (dict "matchLabels" (dict "kubernetes.io/metadata.name" "kube-system")) }}
    {{- $_ := set $coreDns "podSelector" (dict "matchLabels" (dict "k8s-app" "kube-dns")) }}
    - from:
        {{- toYaml (.Values.dns.from | default (list $coreDns)) | nindent 8 }}
      ports:
        - {protocol: UDP, port: {{ include "rollcall.dnsPort" . }}}
        - {protocol: TCP, port: {{ include "rollcall.dnsPort" . }}}
    {{- end }}
---
{{- end }}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
  labels:
    {{- $labels | nindent 4 }}
  # By this, Helm knows whether an upgrade restarts the pods.
  annotations: {rollcall/template: {{ include "rollcall.templateSum" . }}}
spec:
  serviceName: {{ $name }}
  replicas: {{ include "rollcall.replicas" . }}
  # All pods start at once, because a node becomes ready only when it reaches the others. Updates still restart one pod at
  # a time.
  podManagementPolicy: Parallel
  # Before an update restarts the next pod, the services have time to direct clients to this one.
  minReadySeconds: 5
  {{- /* Kubernetes adds a partition by itself, and refuses it beside OnDelete. */}}
  updateStrategy: {{ eq (.Values.updateStrategy | default "") "OnDelete" | ternary "{type: OnDelete, rollingUpdate: null}" "{type: RollingUpdate, rollingUpdate: {partition: 0}}" }}
  selector:
    matchLabels: {app: {{ $name }}}
  template:
    {{- include "rollcall.nodeTemplate" . | nindent 4 }}
  volumeClaimTemplates:
    {{- range $claim, $spec := include "rollcall.claims" . | fromYaml }}
    - metadata:
        name: {{ $claim }}
      spec:
        {{- toYaml $spec | nindent 8 }}
    {{- end }}
