{{- /* The name under which this release runs already. Empty before the installation, and without access to Kubernetes. */}}
{{- define "rollcall.installedName" }}
{{- range (lookup "v1" "Service" .Release.Namespace "").items }}
{{- $labels := .metadata.labels | default dict }}
{{- $release := dig "annotations" "meta.helm.sh/release-name" "" .metadata }}
{{- /* A release may have the chart twice, by aliases. A Service that names no chart is ours, or its volumes would be lost. */}}
{{- $chart := dig "annotations" "rollcall/chart" $.Chart.Name .metadata }}
{{- if and (eq $release $.Release.Name) (eq $chart $.Chart.Name) (eq (get $labels "service") "nodes") }}
{{- get $labels "app" }}
{{- end }}
{{- end }}
{{- end }}

{{- /*
The name of the StatefulSet, with which all other names begin. Volumes are found by it, so it never changes by itself.
A release of only this chart has the release's name. Otherwise the rule is that of `helm create`.
*/}}
{{- define "rollcall.fullname" }}
{{- $chart := .Values.nameOverride | default .Chart.Name }}
{{- $usual := contains $chart .Release.Name | ternary .Release.Name (printf "%s-%s" .Release.Name $chart) }}
{{- if .Values.fullnameOverride }}{{ .Values.fullnameOverride }}
{{- else if .Values.nameOverride }}{{ $usual }}
{{- else if contains "/charts/" .Template.BasePath }}{{ include "rollcall.installedName" . | default $usual }}
{{- else }}{{ .Release.Name }}
{{- end }}
{{- end }}

{{- /* Selectors use only `app`, because that of a StatefulSet cannot change. */}}
{{- define "rollcall.labels" -}}
app: {{ include "rollcall.fullname" . }}
app.kubernetes.io/name: {{ .Values.nameOverride | default .Chart.Name }}
app.kubernetes.io/instance: {{ .Release.Name }}
{{- end }}

{{- define "rollcall.replicas" }}{{ .Values.replicaCount | default .Values.replicas | int }}{{ end }}
{{- define "rollcall.port" }}
{{- /* `helm upgrade --reuse-values` keeps the defaults of the chart that was first installed, which may lack values of this one. */}}
{{- required "service.port is missing: give --reset-then-reuse-values in place of --reuse-values" (.Values.service).port }}
{{- end }}
{{- define "rollcall.dnsPort" }}{{ (.Values.settings).dns_listen | default "8600" | regexFind "[0-9]+$" }}{{ end }}
{{- define "rollcall.secret" }}{{ .Values.tls.secret | default (printf "%s-tls" (include "rollcall.fullname" .)) }}{{ end }}
{{- define "rollcall.peerSecret" }}
{{- .Values.tls.peerSecret | default (printf "%s-peer-tls" (include "rollcall.fullname" .)) }}
{{- end }}

{{- define "rollcall.serviceAccountName" }}
{{- with .Values.serviceAccount }}{{ .name | default (empty .create | ternary "" (include "rollcall.fullname" $)) }}{{ end }}
{{- end }}

{{- /* Takes (list NAME COUNT SUFFIX), and gives the first pods' names, each with the suffix, separated by commas. */}}
{{- define "rollcall.pods" }}
{{- range $pod := until (index . 1 | int) }}{{ if $pod }},{{ end }}{{ first $ }}-{{ $pod }}{{ last $ }}{{ end }}
{{- end }}

{{- /*
How many pods are founders. Three, so that no pod restarts when a cluster grows beyond them. Empty pods ask only the founders
for the cluster, so a recovered pod must be among them.
*/}}
{{- define "rollcall.founders" }}
{{- (.Values.recover).pod | default "" | regexFind "[0-9]+$" | add1 | max 3 | min (include "rollcall.replicas" .) }}
{{- end }}
