{{- /*
A pod that stops cannot know whether it will come back. Helm knows it when it reduces the number of pods. So a job removes
their nodes from the cluster first. Otherwise the cluster would count them as voters that are down. The job runs again
afterwards, for a node that joined meanwhile.

An upgrade has the job only if it removes pods. A rollback runs the hooks that were rendered for its target, so every revision
has a job for that. It learns from the ConfigMap which pods there are now. If all of them stay, a cluster that is down does not
stop the rollback.
*/}}
{{- $name := include "rollcall.fullname" . }}
{{- $replicas := include "rollcall.replicas" . | int }}
{{- $pods := include "rollcall.pods" (list $name $replicas "") }}
{{- $domain := printf "%s.%s.svc" $name .Release.Namespace }}
{{- $token := .Values.tokenSecret | default .Values.firstTokenSecret }}
{{- $set := lookup "apps/v1" "StatefulSet" .Release.Namespace $name }}
{{- $running := dig "spec" "replicas" 0 $set | int }}
{{- $recorded := lookup "v1" "ConfigMap" .Release.Namespace (printf "%s-pods" $name) | dig "data" "pods" "" | splitList "," | len }}
{{- $jobs := dict "rollback" "pre-rollback,post-rollback" }}
{{- if or .Values.removeNodes (gt (max $running $recorded) $replicas) }}
{{- $_ := set $jobs "remove-nodes" "pre-upgrade,post-upgrade" }}
{{- if and .Values.auth (not $token) }}{{ fail "to remove nodes from a cluster with auth, set tokenSecret" }}{{ end }}
{{- end }}
{{- if and (gt $running $replicas) (not .Values.removeNodes) }}
{{- /* Helm 4 would find this conflict only after the job. */}}
{{- range $set.metadata.managedFields }}
{{- if and (eq .operation "Apply") (hasPrefix "helm" .manager) (not (hasKey (dig "fieldsV1" "f:spec" dict .) "f:replicas")) }}
{{- fail "another program, such as `kubectl scale`, has set the number of pods: add `--force-conflicts --set removeNodes=true`" }}
{{- end }}
{{- end }}
{{- end }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}-pods
  labels:
    {{- include "rollcall.labels" . | nindent 4 }}
data:
  pods: {{ $pods }}
  separateMachines: {{ include "rollcall.separateMachines" . }}
{{- range $job, $hooks := $jobs }}
---
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $name }}-{{ $job }}
  labels: {app: {{ $name }}-remove-nodes}
  annotations:
    helm.sh/hook: {{ $hooks }}
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
spec:
  backoffLimit: 1
  # Less than Helm waits, so that no node is removed after Helm has given up.
  activeDeadlineSeconds: 240
  template:
    metadata:
      # The network policy admits this label.
      {{- include "rollcall.jobMetadata" (list $ (dict "app" (printf "%s-remove-nodes" $name) "rollcall-client" "true")) | nindent 6 }}
    spec:
      {{- include "rollcall.jobPod" $ | nindent 6 }}
      containers:
        - name: rollcall
          {{- include "rollcall.container" $ | nindent 10 }}
          command: [rollcall, cluster, keep]
          args:
            - {{ $pods }}
            - --domain={{ $domain }}
            {{- if eq $job "rollback" }}
            - --before=$(PODS_BEFORE)
            {{- end }}
          env:
            {{- $settings := include "rollcall.clientSettings" $ | fromYaml | default dict }}
            {{- $_ := set $settings "endpoints" (include "rollcall.pods" (list (print (include "rollcall.scheme" $) $name) $replicas (printf ".%s:7900" $domain))) }}
            {{- include "rollcall.variables" $settings | trim | nindent 12 }}
            {{- if eq $job "rollback" }}
            - name: PODS_BEFORE
              valueFrom: {configMapKeyRef: {name: {{ $name }}-pods, key: pods, optional: true}}
            {{- end }}
            {{- if and $.Values.auth $token }}
            - name: ROLLCALL_TOKEN
              valueFrom: {secretKeyRef: {name: {{ quote $token }}, key: token, optional: true}}
            {{- end }}
          resources:
            {{- include "rollcall.jobResources" $ | nindent 12 }}
          {{- if $.Values.tls.enabled }}
          volumeMounts:
            - {name: tls, mountPath: /tls/clients}
      volumes:
        - {name: tls, secret: {secretName: {{ include "rollcall.secret" $ }}}}
          {{- end }}
{{- end }}
