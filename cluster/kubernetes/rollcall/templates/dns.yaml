{{- /*
The resolver asks NAME-dns, which has the ready pods. Without a quorum none is ready, but they still answer lookups. A Service
for all pods would also keep those of a dead machine, so each has one of its own, and the resolver tries them in turn.
*/}}
{{- if (.Values.dns).enabled }}
{{- $name := include "rollcall.fullname" . }}
{{- $selectors := dict (printf "%s-dns" $name) (dict "app" $name) }}
{{- range $number := until (include "rollcall.replicas" . | int) }}
{{- $_ := set $selectors (printf "%s-dns-%d" $name $number) (dict "statefulset.kubernetes.io/pod-name" (printf "%s-%d" $name $number)) }}
{{- end }}
{{- range $service, $selector := $selectors }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ $service }}
  labels:
    {{- include "rollcall.labels" $ | nindent 4 }}
    service: dns
spec:
  publishNotReadyAddresses: {{ not $selector.app }}
  selector: {{ toJson $selector }}
  ports:
    - {name: udp, port: 53, targetPort: {{ include "rollcall.dnsPort" $ }}, protocol: UDP}
    - {name: tcp, port: 53, targetPort: {{ include "rollcall.dnsPort" $ }}, protocol: TCP}
{{- end }}
{{- end }}
