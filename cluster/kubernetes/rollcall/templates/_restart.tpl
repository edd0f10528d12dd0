{{- define "rollcall.templateSum" }}{{ include "rollcall.nodeTemplate" . | fromYaml | toJson | sha256sum | quote }}{{ end }}

{{- /*
Refuses an upgrade whose restarts would cost the quorum.

Kubernetes replaces the pods from the last to the first, and waits for each new one, but for no other. So a pod that is down
does no harm while no ready pod comes after it: it is replaced first, which is how an upgrade mends a faulty setting. That is
of no use to a pod whose machine does not answer.
*/}}
{{- define "rollcall.checkRestart" }}
{{- $name := include "rollcall.fullname" . }}
{{- $set := lookup "apps/v1" "StatefulSet" .Release.Namespace $name }}
{{- $count := min (dig "spec" "replicas" 0 $set) (include "rollcall.replicas" .) | int }}
{{- $hasChanged := ne (dig "metadata" "annotations" "rollcall/template" "" $set | quote) (include "rollcall.templateSum" .) }}
{{- $wasManual := eq (dig "spec" "updateStrategy" "type" "" $set) "OnDelete" }}
{{- $rolls := and (or $hasChanged $wasManual) (ne (.Values.updateStrategy | default "") "OnDelete") }}
{{- if and $rolls (gt $count 1) (ne (int .Values.restartAnyway) .Release.Revision) }}
{{- $down := list }}
{{- $last := list }}
{{- range splitList "," (include "rollcall.pods" (list $name $count "")) }}
{{- $pod := lookup "v1" "Pod" $.Release.Namespace . }}
{{- $is := dict }}
{{- range dig "status" "conditions" list $pod }}{{ $_ := set $is .type (eq .status "True") }}{{ end }}
{{- if dig "metadata" "deletionTimestamp" "" $pod | or (and $is.ContainersReady (not $is.Ready)) }}
{{- $down = append $down . }}
{{- else if $is.Ready }}
{{- $down = concat $down $last }}
{{- $last = list }}
{{- else }}
{{- $last = append $last . }}
{{- end }}
{{- end }}
{{- if and $down (le (sub $count (len $down) | add -1) (div $count 2)) }}
{{- $why := printf "this upgrade restarts the pods, and the cluster cannot do without one more while these are down: %s." (sortAlpha $down | join ", ") }}
{{- $mend := "If the upgrade mends such a pod, add `--set updateStrategy=OnDelete`, delete the pod, and then go back to RollingUpdate." }}
{{- fail (printf "%s Bring them back first. %s To give up the quorum, add `--set restartAnyway=%d`" $why $mend .Release.Revision) }}
{{- end }}
{{- end }}
{{- end }}
