{{- /* A quantity in bytes. Kubernetes respells quantities: 1.5Gi becomes 1536Mi. */}}
{{- define "rollcall.bytes" }}
{{- $unit := regexFind "[a-zA-Z]+$" . }}
{{- $units := dict "m" 1e-3 "k" 1e3 "M" 1e6 "G" 1e9 "T" 1e12 "Ki" 1024 "Mi" 1048576 "Gi" 1073741824 "Ti" 1099511627776 }}
{{- mulf (trimSuffix $unit .) (get $units $unit | default 1) | int64 }}
{{- end }}

{{- /* Refuses each way from outside Kubernetes to nodes that do not know their clients. */}}
{{- define "rollcall.checkExposure" }}
{{- if not (or .Values.auth (and .Values.tls.enabled .Values.tls.clientCertificates) .Values.insecure) }}
{{- $type := (.Values.service).type | default "ClusterIP" }}
{{- $ways := dict "ingress.enabled" (.Values.ingress).enabled "httpRoute.enabled" (.Values.httpRoute).enabled }}
{{- $_ := set $ways (printf "service.type=%s" $type) (ne $type "ClusterIP") }}
{{- $_ := set $ways "podSpec.hostNetwork" (.Values.podSpec).hostNetwork }}
{{- range $value, $isSet := $ways }}
{{- if $isSet }}
{{- fail (printf "%s would let clients outside Kubernetes read and change everything without a token: set auth=true, or insecure=true if something in front of the nodes keeps strangers out" $value) }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}

{{- define "rollcall.checkValues" }}
{{- $name := include "rollcall.fullname" . }}
{{- if and .Values.tls.enabled (not .Values.auth) (not .Values.tls.clientCertificates) }}
{{- fail "with tls.enabled, set auth or tls.clientCertificates: a node must know its clients" }}
{{- end }}
{{- include "rollcall.checkExposure" . }}
{{- if and .Values.firstTokenSecret (not .Values.auth) }}{{ fail "with firstTokenSecret, set auth" }}{{ end }}
{{- if and (.Values.dns).enabled .Values.auth (not (.Values.settings).dns_tenants) (not (contains "ROLLCALL_DNS_TENANTS" (toJson .Values.env))) }}
{{- fail "with dns.enabled and auth, name the tenants that DNS may show in settings.dns_tenants, such as `default`: DNS has no tokens" }}
{{- end }}
{{- if gt (len $name) 40 }}
{{- fail (printf "%s has more than 40 characters, too many for the names of pods and certificates: set fullnameOverride" $name) }}
{{- end }}
{{- if not (has (int .Values.replicas) (list 3 (include "rollcall.replicas" . | int))) }}
{{- fail "replicas and replicaCount differ: set only one of them" }}
{{- end }}
{{- if (.Values.autoscaling).enabled }}
{{- fail "autoscaling.enabled: an autoscaler would remove pods and leave their voters. Set replicas" }}
{{- end }}
{{- if hasKey (.Values.podLabels | default dict) "app" }}{{ fail "podLabels.app: the chart selects its pods by this label" }}{{ end }}
{{- $own := list "data_dir" "listen" "peer_listen" "advertise" "peer_advertise" "bootstrap" "bootstrap_expect" "join" "insecure" "auth" }}
{{- if (.Values.backups).enabled }}{{ $own = append $own "backup_dir" }}{{ end }}
{{- range $key, $_ := .Values.settings }}
{{- if has $key $own }}{{ fail (printf "settings.%s: the chart sets this itself" $key) }}{{ end }}
{{- end }}
{{- end }}

{{- /* Refuses changes that cannot reach the running pods one by one. That happens before a hook changes anything. */}}
{{- define "rollcall.checkChange" }}
{{- $name := include "rollcall.fullname" . }}
{{- $installed := include "rollcall.installedName" . | default $name }}
{{- if ne $installed $name }}
{{- fail (printf "as %s, the nodes would start without their volumes: set fullnameOverride=%s" $name $installed) }}
{{- end }}
{{- with (lookup "apps/v1" "StatefulSet" .Release.Namespace $name).spec }}
{{- $delete := printf "kubectl -n %s delete statefulset %s" $.Release.Namespace $name }}
{{- $steps := printf "Stop all nodes by `%s --cascade=foreground`, and repeat this command. The volumes stay, and no lease expires" $delete }}
{{- $hasTls := contains "\"/tls/peers/tls.crt\"" (toJson (first .template.spec.containers).env) }}
{{- if and .replicas (ne $hasTls $.Values.tls.enabled) }}
{{- fail (printf "tls.enabled: nodes with TLS and nodes without cannot reach each other. %s" $steps) }}
{{- end }}
{{- $claims := include "rollcall.claims" $ | fromYaml }}
{{- if ne (len $claims) (len .volumeClaimTemplates) }}
{{- fail (printf "backups: Kubernetes cannot change the volume claims of a StatefulSet. %s" $steps) }}
{{- end }}
{{- range .volumeClaimTemplates }}
{{- $wanted := get $claims .metadata.name }}
{{- $value := eq .metadata.name "data" | ternary "storage" .metadata.name }}
{{- $steps := printf "run `%s --cascade=orphan`, which leaves the pods running, and repeat this command" $delete }}
{{- if ne (include "rollcall.bytes" .spec.resources.requests.storage) (include "rollcall.bytes" $wanted.resources.requests.storage) }}
{{- $patch := printf "kubectl -n %s patch pvc %s-%s-0 -p '%s'" $.Release.Namespace .metadata.name $name (dict "spec" (pick $wanted "resources") | toJson) }}
{{- fail (printf "%s.size: a StatefulSet does not resize its volumes. Grow that of each pod, as in `%s`. Then %s" $value $patch $steps) }}
{{- end }}
{{- if ne (get .spec "storageClassName") (get $wanted "storageClassName") }}
{{- fail (printf "%s.class: existing volumes keep their class. To change it for new ones, %s" $value $steps) }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}
