{{- /* Runs `rollcall sync kubernetes`. Its pods have another `app` than the nodes, so that nothing counts them as nodes. */}}
{{- if (.Values.sync).enabled }}
{{- $sync := .Values.sync }}
{{- $nodes := include "rollcall.fullname" . }}
{{- $name := printf "%s-sync" $nodes }}
{{- $labels := merge (dict "app" $name "app.kubernetes.io/component" "sync") (include "rollcall.labels" . | fromYaml) }}
{{- $namespaces := $sync.namespaces | default list | uniq }}
{{- $token := and .Values.auth (coalesce $sync.tokenSecret .Values.tokenSecret .Values.firstTokenSecret) }}
{{- if and .Values.auth (not $token) }}{{ fail "with sync.enabled and auth, set sync.tokenSecret or firstTokenSecret" }}{{ end }}
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ $name }}
  labels:
    {{- toYaml $labels | nindent 4 }}
{{- range $namespace := $namespaces | default (list "") }}
{{- $kind := empty $namespace | ternary "ClusterRole" "Role" }}
{{- /* Releases in two namespaces can have the same name. */}}
{{- $metadata := dict "name" (printf "%s:%s" $.Release.Namespace $name) "labels" $labels }}
{{- if $namespace }}{{ $_ := set $metadata "namespace" $namespace }}{{ end }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: {{ $kind }}
metadata:
  {{- toYaml $metadata | nindent 2 }}
rules:
  - {apiGroups: [""], resources: [services], verbs: [list, watch]}
  - {apiGroups: [discovery.k8s.io], resources: [endpointslices], verbs: [list, watch]}
  {{- if not $namespace }}
  # Its UID tells this cluster from others.
  - {apiGroups: [""], resources: [namespaces], resourceNames: [kube-system], verbs: [get]}
  # For `rollcall/address: node-port`.
  - {apiGroups: [""], resources: [nodes], verbs: [get]}
  {{- end }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: {{ $kind }}Binding
metadata:
  {{- toYaml $metadata | nindent 2 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: {{ $kind }}, name: {{ quote $metadata.name }}}
subjects:
  - {kind: ServiceAccount, name: {{ $name }}, namespace: {{ quote $.Release.Namespace }}}
{{- end }}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ $name }}
  labels:
    {{- toYaml $labels | nindent 4 }}
spec:
  {{- $replicas := int $sync.replicas }}
  replicas: {{ $replicas }}
  # A new pod that fails at its start stops the update.
  minReadySeconds: 5
  {{- if gt $replicas 1 }}
  # An old pod leaves first, because there may be no machine for a further one.
  strategy: {type: RollingUpdate, rollingUpdate: {maxSurge: 0, maxUnavailable: 1}}
  {{- end }}
  selector:
    matchLabels: {app: {{ $name }}}
  template:
    metadata:
      # The network policy admits `rollcall-client`.
      labels:
        {{- merge (dict "rollcall-client" "true") $labels ($sync.podLabels | default dict) | toYaml | nindent 8 }}
      {{- with $sync.podAnnotations }}
      annotations:
        {{- toYaml . | nindent 8 }}
      {{- end }}
    spec:
      {{- /* Only the nodes show how many machines there are. A single pod's successor may need its machine. */}}
      {{- $fits := and (gt $replicas 1) (le $replicas (include "rollcall.replicas" . | int)) }}
      {{- $separate := and $fits (eq (.Values.separateMachines | default "") "required") | ternary "required" "preferred" }}
      {{- /* Unlike anti-affinity, this ignores terminating pods. So the pods are still apart after an update. */}}
      {{- $apart := dict "topologyKey" "kubernetes.io/hostname" "maxSkew" 1 "whenUnsatisfiable" "ScheduleAnyway" }}
      {{- $_ := set $apart "labelSelector" (dict "matchLabels" (dict "app" $name)) }}
      {{- $pod := set (include "rollcall.jobPod" . | fromYaml) "topologySpreadConstraints" (list $apart) }}
      {{- $pod = include "rollcall.spread" (list $pod $name $separate) | fromYaml }}
      {{- omit $pod "restartPolicy" "serviceAccountName" "automountServiceAccountToken" | toYaml | nindent 6 }}
      serviceAccountName: {{ $name }}
      automountServiceAccountToken: true
      containers:
        - name: rollcall
          {{- include "rollcall.container" . | nindent 10 }}
          command: [rollcall, sync, kubernetes]
          args:
            - {{ printf "--source=%s" $sync.source | quote }}
            {{- range $namespaces }}
            - --namespace={{ . }}
            {{- end }}
            {{- if $sync.all }}
            - --all
            {{- end }}
            {{- with $sync.keep }}
            - --keep={{ . }}
            {{- end }}
          env:
            {{- $settings := include "rollcall.clientSettings" . | fromYaml | default dict }}
            {{- /* A certificate must have the names of the pods, but need not have that of the service for clients. */}}
            {{- $suffix := printf ".%s.%s.svc:7900" $nodes .Release.Namespace }}
            {{- $_ := set $settings "endpoints" (include "rollcall.pods" (list (print (include "rollcall.scheme" .) $nodes) (include "rollcall.replicas" .) $suffix)) }}
            {{- /* A file, so that a new token in the secret needs no restart. */}}
            {{- if $token }}{{ $_ := set $settings "token_file" "/token/token" }}{{ end }}
            {{- with $sync.tenant }}{{ $_ := set $settings "tenant" . }}{{ end }}
            {{- include "rollcall.variables" $settings | trim | nindent 12 }}
          resources:
            {{- toYaml $sync.resources | nindent 12 }}
          {{- if or .Values.tls.enabled $token }}
          volumeMounts:
            {{- if .Values.tls.enabled }}
            - {name: tls, mountPath: /tls/clients}
            {{- end }}
            {{- if $token }}
            - {name: token, mountPath: /token}
            {{- end }}
      volumes:
        {{- if .Values.tls.enabled }}
        - name: tls
          secret:
            secretName: {{ include "rollcall.secret" . }}
            {{- if not .Values.tls.clientCertificates }}
            # Not the key of the nodes.
            items: [{key: ca.crt, path: ca.crt}]
            {{- end }}
        {{- end }}
        {{- with $token }}
        - {name: token, secret: {secretName: {{ quote . }}}}
        {{- end }}
          {{- end }}
{{- end }}
