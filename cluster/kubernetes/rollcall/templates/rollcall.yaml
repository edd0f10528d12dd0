{{- include "rollcall.checkValues" . }}
{{- include "rollcall.checkChange" . }}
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
---
{{- end }}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
  labels:
    {{- $labels | nindent 4 }}
spec:
  serviceName: {{ $name }}
  replicas: {{ include "rollcall.replicas" . }}
  # All pods start at once, because a node becomes ready only when it reaches the others. Updates still restart one pod at
  # a time.
  podManagementPolicy: Parallel
  # Before an update restarts the next pod, the services have time to direct clients to this one.
  minReadySeconds: 5
  selector:
    matchLabels: {app: {{ $name }}}
  template:
    metadata:
      labels:
        {{- mergeOverwrite (fromYaml $labels) (.Values.podLabels | default dict) | toYaml | nindent 8 }}
      {{- with .Values.podAnnotations }}
      annotations:
        {{- toYaml . | nindent 8 }}
      {{- end }}
    spec:
      {{- include "rollcall.nodePod" . | nindent 6 }}
      containers:
        - name: rollcall
          {{- include "rollcall.container" . | nindent 10 }}
          command: [rollcall, serve]
          env:
            - name: POD_NAME
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - name: POD_NAMESPACE
              valueFrom: {fieldRef: {fieldPath: metadata.namespace}}
            - name: POD_UID
              valueFrom: {fieldRef: {fieldPath: metadata.uid}}
            {{- $settings := mergeOverwrite (include "rollcall.nodeSettings" . | fromYaml) (.Values.settings | default dict) }}
            {{- if not (or (hasKey $settings "zone") (contains "ROLLCALL_ZONE" (toJson .Values.env))) }}
            # For `rollcall cluster doctor`. Kubernetes copies this label from the machine to the pod since version 1.35. Without
            # the label the variable is empty, and the node has no zone.
            - name: ROLLCALL_ZONE
              valueFrom: {fieldRef: {fieldPath: "metadata.labels['topology.kubernetes.io/zone']"}}
            {{- end }}
            {{- /* Kubernetes refuses to apply a variable twice. */}}
            {{- range .Values.env }}
            {{- if hasPrefix "ROLLCALL_" .name }}{{ $_ := unset $settings (trimPrefix "ROLLCALL_" .name | lower) }}{{ end }}
            {{- end }}
            {{- include "rollcall.variables" $settings | trim | nindent 12 }}
            {{- with .Values.env }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
          ports:
            - {name: clients, containerPort: 7900}
            - {name: peers, containerPort: 7901}
          # /livez succeeds also while the node replays its log or waits for other nodes, so no startup probe is needed.
          livenessProbe:
            {{- $times := dict "periodSeconds" 10 "timeoutSeconds" 3 "failureThreshold" 3 }}
            {{- include "rollcall.probe" (list . "/livez" $times .Values.livenessProbe) | nindent 12 }}
          readinessProbe:
            {{- $times = dict "periodSeconds" 2 "timeoutSeconds" 2 "failureThreshold" 2 }}
            {{- include "rollcall.probe" (list . "/readyz" $times .Values.readinessProbe) | nindent 12 }}
          # There are no limits on purpose: a node without processor time loses its leadership, and one that reaches a limit
          # of memory is killed.
          resources:
            {{- toYaml .Values.resources | nindent 12 }}
          volumeMounts:
            - {name: data, mountPath: /data}
            {{- if (.Values.backups).enabled }}
            - {name: backups, mountPath: /backups}
            {{- end }}
            {{- if .Values.tls.enabled }}
            - {name: tls, mountPath: /tls/clients}
            - {name: peer-tls, mountPath: /tls/peers}
            {{- end }}
            {{- if .Values.firstTokenSecret }}
            - {name: first-token, mountPath: /first-token}
            {{- end }}
            {{- with .Values.volumeMounts }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
        {{- with (.Values.podSpec).containers }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
      {{- $volumes := concat (.Values.volumes | default list) ((.Values.podSpec).volumes | default list) }}
      {{- $backupClaim := and (.Values.backups).enabled (.Values.backups).existingClaim }}
      {{- if or .Values.tls.enabled .Values.firstTokenSecret $backupClaim $volumes }}
      volumes:
        {{- if .Values.tls.enabled }}
        - {name: tls, secret: {secretName: {{ include "rollcall.secret" . }}}}
        - {name: peer-tls, secret: {secretName: {{ include "rollcall.peerSecret" . }}}}
        {{- end }}
        {{- with .Values.firstTokenSecret }}
        - {name: first-token, secret: {secretName: {{ quote . }}}}
        {{- end }}
        {{- with $backupClaim }}
        - {name: backups, persistentVolumeClaim: {claimName: {{ quote . }}}}
        {{- end }}
        {{- with $volumes }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
      {{- end }}
  volumeClaimTemplates:
    {{- range $claim, $spec := include "rollcall.claims" . | fromYaml }}
    - metadata:
        name: {{ $claim }}
      spec:
        {{- toYaml $spec | nindent 8 }}
    {{- end }}
