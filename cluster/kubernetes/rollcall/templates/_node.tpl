{{- /* The template of the nodes' pods. A change of it restarts them. */}}
{{- define "rollcall.nodeTemplate" }}
{{- $labels := include "rollcall.labels" . -}}
metadata:
  labels:
    {{- mergeOverwrite (fromYaml $labels) (.Values.podLabels | default dict) | toYaml | nindent 4 }}
  {{- with .Values.podAnnotations }}
  annotations:
    {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  {{- include "rollcall.nodePod" . | nindent 2 }}
  containers:
    - name: rollcall
      {{- include "rollcall.container" . | nindent 6 }}
      command: [rollcall, serve]
      env:
        - name: POD_NAME
          valueFrom: {fieldRef: {fieldPath: metadata.name}}
        - name: POD_NAMESPACE
          valueFrom: {fieldRef: {fieldPath: metadata.namespace}}
        - name: POD_UID
          valueFrom: {fieldRef: {fieldPath: metadata.uid}}
        {{- $settings := mergeOverwrite (include "rollcall.nodeSettings" . | fromYaml) (.Values.settings | default dict) }}
        {{- if not .Values.auth }}{{ $_ := set $settings "allowed_hosts" (include "rollcall.allowedHosts" .) }}{{ end }}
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
        {{- include "rollcall.variables" $settings | trim | nindent 8 }}
        {{- with .Values.env }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
      ports:
        - {name: clients, containerPort: 7900}
        - {name: peers, containerPort: 7901}
      # /livez succeeds also while the node replays its log or waits for other nodes, so no startup probe is needed.
      livenessProbe:
        {{- $times := dict "periodSeconds" 10 "timeoutSeconds" 3 "failureThreshold" 3 }}
        {{- include "rollcall.probe" (list . "/livez" $times .Values.livenessProbe) | nindent 8 }}
      readinessProbe:
        {{- $times = dict "periodSeconds" 2 "timeoutSeconds" 2 "failureThreshold" 2 }}
        {{- include "rollcall.probe" (list . "/readyz" $times .Values.readinessProbe) | nindent 8 }}
      # There are no limits on purpose: a node without processor time loses its leadership, and one that reaches a limit
      # of memory is killed.
      resources:
        {{- toYaml .Values.resources | nindent 8 }}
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
        {{- toYaml . | nindent 8 }}
        {{- end }}
    {{- with (.Values.podSpec).containers }}
    {{- toYaml . | nindent 4 }}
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
    {{- toYaml . | nindent 4 }}
    {{- end }}
  {{- end }}
{{- end }}
