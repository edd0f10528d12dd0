{{- /* What the containers of nodes and jobs have in common. */}}
{{- define "rollcall.container" }}
{{- $image := .Values.image }}
{{- $policy := "" }}
{{- if kindIs "map" $image }}
{{- $policy = $image.pullPolicy }}
{{- $repository := required "set image.repository" $image.repository }}
{{- $tag := $image.tag | default (eq $repository "rollcall" | ternary "latest" .Chart.AppVersion) }}
{{- $image = printf "%s:%s" $repository (toJson $tag | trimAll "\"") }}
{{- end }}
{{- $safe := dict "allowPrivilegeEscalation" false "readOnlyRootFilesystem" true "capabilities" dict }}
{{- $context := mergeOverwrite $safe (.Values.securityContext | default dict | deepCopy) }}
{{- $_ := set $context.capabilities "drop" (list "ALL") -}}
image: {{ $image }}
imagePullPolicy: {{ $policy | default "IfNotPresent" }}
securityContext:
  {{- toYaml $context | nindent 2 }}
{{- end }}

{{- /*
The grace period lets a node drain, transfer its leadership, and flush.
Service links are variables like ROLLCALL_API_SERVICE_HOST, which Rollcall would take for misspelled settings.
*/}}
{{- define "rollcall.safePod" -}}
terminationGracePeriodSeconds: 40
automountServiceAccountToken: {{ (.Values.serviceAccount).automount | default false }}
enableServiceLinks: false
securityContext:
  runAsNonRoot: true
  runAsUser: 10001
  runAsGroup: 10001
  fsGroup: 10001
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: {type: RuntimeDefault}
{{- end }}

{{- /* The values for pods, merged into the safety settings field by field. */}}
{{- define "rollcall.mergedPod" }}
{{- $pod := mergeOverwrite (include "rollcall.safePod" . | fromYaml) (.Values.podSpec | default dict | deepCopy) }}
{{- $usual := pick .Values "imagePullSecrets" "nodeSelector" "tolerations" "affinity" }}
{{- $_ := set $usual "securityContext" .Values.podSecurityContext }}
{{- $_ := set $usual "serviceAccountName" (include "rollcall.serviceAccountName" .) }}
{{- range $field, $value := $usual }}
{{- if $value }}
{{- if kindIs "slice" $value }}{{ $value = concat (get $pod $field | default list) $value | uniq }}{{ end }}
{{- $pod = mergeOverwrite $pod (dict $field (deepCopy $value)) }}
{{- end }}
{{- end }}
{{- omit $pod "containers" "volumes" | toYaml }}
{{- end }}

{{- /* The value, or else `evenly`. But a running release keeps the rule that its pods have, because they may fit no other. */}}
{{- define "rollcall.separateMachines" }}
{{- $recorded := lookup "v1" "ConfigMap" .Release.Namespace (printf "%s-pods" (include "rollcall.fullname" .)) }}
{{- $rule := .Release.IsInstall | ternary "evenly" (dig "data" "separateMachines" "preferred" $recorded) }}
{{- .Values.separateMachines | default $rule }}
{{- end }}

{{- /*
An even spread counts a drained machine too, so its pod waits for it. Unlike required anti-affinity, it admits any number of
pods on a single machine.
*/}}
{{- define "rollcall.nodePod" }}
{{- $name := include "rollcall.fullname" . }}
{{- $separate := include "rollcall.separateMachines" . }}
{{- $pod := include "rollcall.mergedPod" . | fromYaml }}
{{- $even := dict "topologyKey" "kubernetes.io/hostname" "maxSkew" 1 "whenUnsatisfiable" "DoNotSchedule" }}
{{- $_ := set $even "labelSelector" (dict "matchLabels" (dict "app" $name)) }}
{{- $adds := eq $separate "evenly" }}
{{- range $pod.topologySpreadConstraints }}
{{- if and (eq .topologyKey $even.topologyKey) (eq .whenUnsatisfiable $even.whenUnsatisfiable) }}{{ $adds = false }}{{ end }}
{{- end }}
{{- if $adds }}{{ $_ := set $pod "topologySpreadConstraints" (append ($pod.topologySpreadConstraints | default list) $even) }}{{ end }}
{{- include "rollcall.spread" (list $pod $name (eq $separate "required" | ternary "required" "preferred")) }}
{{- end }}

{{- /*
Two replicas on one machine, or in one zone, would fail together. Takes (list POD APP required|preferred), and adds rules to
those of the pod.
*/}}
{{- define "rollcall.spread" }}
{{- $pod := first . }}
{{- $replicas := dict "matchLabels" (dict "app" (index . 1)) }}
{{- $rule := dict "topologyKey" "kubernetes.io/hostname" "labelSelector" $replicas }}
{{- if eq (last .) "preferred" }}{{ $rule = dict "weight" 100 "podAffinityTerm" $rule }}{{ end }}
{{- $kind := printf "%sDuringSchedulingIgnoredDuringExecution" (last .) }}
{{- $rules := append (get (($pod.affinity).podAntiAffinity | default dict) $kind | default list) $rule }}
{{- $pod = mergeOverwrite $pod (dict "affinity" (dict "podAntiAffinity" (dict $kind $rules))) }}
{{- $zone := "topology.kubernetes.io/zone" }}
{{- $spread := list (dict "topologyKey" $zone "maxSkew" 1 "whenUnsatisfiable" "ScheduleAnyway" "labelSelector" $replicas) }}
{{- range $pod.topologySpreadConstraints }}{{ if eq .topologyKey $zone }}{{ $spread = list }}{{ end }}{{ end }}
{{- set $pod "topologySpreadConstraints" (concat ($pod.topologySpreadConstraints | default list) $spread) | toYaml }}
{{- end }}

{{- /* A job may share a machine with a node. It runs before Helm creates the service account. */}}
{{- define "rollcall.jobPod" }}
{{- $pod := omit (include "rollcall.mergedPod" . | fromYaml) "initContainers" "topologySpreadConstraints" "readinessGates" }}
{{- with $pod.affinity }}{{ $_ := unset . "podAntiAffinity" }}{{ end }}
{{- if (.Values.serviceAccount).create }}{{ $_ := unset $pod "serviceAccountName" }}{{ end }}
{{- set $pod "restartPolicy" "Never" | toYaml }}
{{- end }}

{{- /* Takes (list ROOT LABELS). */}}
{{- define "rollcall.jobMetadata" }}
{{- $jobs := (first .).Values.jobs | default dict -}}
labels:
  {{- merge (last .) ($jobs.podLabels | default dict) | toYaml | nindent 2 }}
{{- with $jobs.podAnnotations }}
annotations:
  {{- toYaml . | nindent 2 }}
{{- end }}
{{- end }}

{{- /* For the jobs that only send requests. A quota admits no pod without its kind of limit, so they have those of the nodes. */}}
{{- define "rollcall.jobResources" }}
{{- $small := dict "cpu" "250m" "memory" "128Mi" "ephemeral-storage" "64Mi" }}
{{- $limits := dict }}
{{- range $kind, $_ := (.Values.resources).limits }}{{ $limits = merge $limits (pick $small $kind) }}{{ end }}
{{- $resources := dict "requests" (merge (deepCopy $limits) (dict "cpu" "50m" "memory" "32Mi")) }}
{{- with $limits }}{{ $_ := set $resources "limits" . }}{{ end }}
{{- (.Values.jobs).resources | default $resources | toYaml }}
{{- end }}

{{- /* Takes (list ROOT PATH TIMES VALUE), and merges the value into the chart's probe. */}}
{{- define "rollcall.probe" }}
{{- $given := last . | default dict | deepCopy }}
{{- $probe := index . 2 }}
{{- if not (pick $given "exec" "tcpSocket" "grpc") }}
{{- $scheme := (first .).Values.tls.enabled | ternary "HTTPS" "HTTP" }}
{{- $_ := set $probe "httpGet" (dict "path" (index . 1) "port" "clients" "scheme" $scheme) }}
{{- end }}
{{- mergeOverwrite $probe $given | toYaml }}
{{- end }}

{{- /* The specs of each pod's volume claims, by name. */}}
{{- define "rollcall.claims" }}
{{- $claims := dict "data" .Values.storage }}
{{- with .Values.backups }}{{ if and .enabled (not .existingClaim) }}{{ $_ := set $claims "backups" . }}{{ end }}{{ end }}
{{- range $name, $claim := $claims }}
{{ $name }}:
  accessModes: [ReadWriteOnce]
  resources: {requests: {storage: {{ quote $claim.size }}}}
  {{- with $claim.class }}
  storageClassName: {{ quote . }}
  {{- end }}
{{- end }}
{{- end }}
