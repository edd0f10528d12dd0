{{- /* What `rollcall` needs for requests to nodes with TLS. */}}
{{- define "rollcall.clientSettings" }}
{{- if .Values.tls.enabled }}
ca: /tls/clients/ca.crt
{{- if .Values.tls.clientCertificates }}
client_cert: /tls/clients/tls.crt
client_key: /tls/clients/tls.key
{{- end }}
{{- end }}
{{- end }}

{{- /* A command sends its token without TLS only to an endpoint that says so. */}}
{{- define "rollcall.scheme" }}{{ .Values.tls.enabled | ternary "https://" "http://" }}{{ end }}

{{- /* The settings that the chart gives to each node, and to commands in its pod. */}}
{{- define "rollcall.nodeSettings" }}
{{- $name := include "rollcall.fullname" . }}
{{- /* With the namespace, so that one certificate for `*.NAME.NAMESPACE.svc` fits every pod. */}}
{{- $domain := printf "%s.$(POD_NAMESPACE).svc" $name }}
{{- $founders := include "rollcall.founders" . }}
# Not the root of the volume, where a file system may have files of its own, like `lost+found`.
data_dir: /data/node
listen: "{{ .Values.listenHost }}:7900"
peer_listen: "{{ .Values.listenHost }}:7901"
advertise: $(POD_NAME).{{ $domain }}:7900
peer_advertise: $(POD_NAME).{{ $domain }}:7901
bootstrap_expect: {{ $founders }}
join: {{ include "rollcall.pods" (list $name $founders (printf ".%s:7901" $domain)) }}
replace_lost: true
when_removed: rejoin
# In this time, the service directs clients to other nodes.
drain_ms: 5000
{{- include "rollcall.clientSettings" . }}
{{- if .Values.tls.enabled }}
endpoints: $(POD_NAME).{{ $domain }}:7900
tls_cert: /tls/clients/tls.crt
tls_key: /tls/clients/tls.key
{{- if .Values.tls.clientCertificates }}
tls_client_ca: /tls/clients/ca.crt
{{- end }}
peer_tls_cert: /tls/peers/tls.crt
peer_tls_key: /tls/peers/tls.key
peer_tls_ca: /tls/peers/ca.crt
{{- else }}
insecure: true
{{- end }}
{{- if .Values.auth }}
auth: true
{{- if not .Values.tls.enabled }}
# With the scheme, commands such as `doctor` also send their token to the other pods.
endpoints: http://127.0.0.1:7900
{{- end }}
{{- if .Values.firstTokenSecret }}
first_token_file: /first-token/token
token_file: /first-token/token
{{- else }}
admin_token_file: /data/admin.token
{{- end }}
{{- end }}
{{- if (.Values.dns).enabled }}
dns_listen: "{{ .Values.listenHost }}:8600"
{{- end }}
{{- if (.Values.backups).enabled }}
backup_dir: /backups
{{- end }}
{{- end }}

{{- /*
The names to which nodes without `auth` answer, besides private ones such as NAME-api and all below `svc`. Kubernetes also resolves a
Service as SERVICE.NAMESPACE, and a node cannot tell that from a public name.
*/}}
{{- define "rollcall.allowedHosts" }}
{{- $name := include "rollcall.fullname" . }}
{{- $hosts := list }}
{{- range list $name (printf "*.%s" $name) (printf "%s-api" $name) }}{{ $hosts = append $hosts (printf "%s.$(POD_NAMESPACE)" .) }}{{ end }}
{{- if (.Values.ingress).enabled }}{{ range .Values.ingress.hosts }}{{ $hosts = append $hosts .host }}{{ end }}{{ end }}
{{- if (.Values.httpRoute).enabled }}{{ $hosts = concat $hosts (.Values.httpRoute.hostnames | default list) }}{{ end }}
{{- append $hosts ((.Values.settings).allowed_hosts | default list | join ",") | compact | join "," }}
{{- end }}

{{- /* Turns settings into a container's variables. As JSON, because a large number would become 1e+07. */}}
{{- define "rollcall.variables" }}
{{- range $key, $value := . }}
{{- if kindIs "slice" $value }}{{ $value = join "," $value }}
{{- else if not (kindIs "string" $value) }}{{ $value = toJson $value }}
{{- end }}
- name: ROLLCALL_{{ upper $key }}
  value: {{ quote $value }}
{{- end }}
{{- end }}
