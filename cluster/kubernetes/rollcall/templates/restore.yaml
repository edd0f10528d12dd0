{{- /*
A restore or a recovery prepares the volume of one pod before any pod runs. The other pods start empty, and join that node.
It is a hook of the installation, so no restart, upgrade or rollback repeats it.
*/}}
{{- $restore := .Values.restore | default dict }}
{{- $survivor := (.Values.recover).pod }}
{{- $sources := list $restore.claim $restore.secret $survivor | compact }}
{{- if or $sources $restore.file }}
{{- $name := include "rollcall.fullname" . }}
{{- $namespace := .Release.Namespace }}
{{- if ne (len $sources) 1 }}{{ fail "set exactly one of restore.claim, restore.secret and recover.pod" }}{{ end }}
{{- if and $restore.secret (not $restore.file) }}{{ fail "set restore.file to a key of restore.secret" }}{{ end }}
{{- $origin := append $sources $restore.file | compact | join "/" }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}-origin
  labels:
    {{- include "rollcall.labels" . | nindent 4 }}
data:
  origin: {{ quote $origin }}
{{- if not .Release.IsInstall }}
{{- if ne $origin (lookup "v1" "ConfigMap" $namespace (printf "%s-origin" $name) | dig "data" "origin" "") }}
{{- fail "restore and recover make a new cluster: run `helm uninstall`, which keeps the volumes, and then `helm install`" }}
{{- end }}
{{- else }}
{{- $founders := include "rollcall.pods" (list $name (include "rollcall.founders" .) "") }}
{{- $pod := $survivor | default (printf "%s-0" $name) }}
{{- /* The new volume is made in the zone of the backup's, and both volumes of a pod must be in one zone. */}}
{{- range splitList "," $founders }}{{ if eq (printf "backups-%s" .) (get $restore "claim") }}{{ $pod = . }}{{ end }}{{ end }}
{{- $claim := printf "data-%s" $pod }}
{{- if not (has $pod (splitList "," $founders)) }}
{{- fail (printf "recover.pod must name a pod of this release, such as %s-0" $name) }}
{{- end }}
{{- /* This also stops tools that only render the chart. They would run the hooks at each change. */}}
{{- $kind := empty $restore.secret | ternary "PersistentVolumeClaim" "Secret" }}
{{- $source := $restore.secret | default $restore.claim | default $claim }}
{{- if not (lookup "v1" $kind $namespace $source) }}
{{- fail (printf "Helm finds no %s %s in the namespace %s. Only `helm install` can restore or recover" $kind $source $namespace) }}
{{- end }}
{{- $claims := list }}
{{- range (lookup "v1" "PersistentVolumeClaim" $namespace "").items }}
{{- if regexMatch (printf "^data-%s-[0-9]+$" $name) .metadata.name }}{{ $claims = append $claims .metadata.name }}{{ end }}
{{- end }}
{{- with empty $survivor | ternary $claims (without $claims $claim) }}
{{- fail (printf "the old cluster would run again from its volumes. They may hold the last copy of the registry, so take snapshots first. To give them up: kubectl -n %s delete pvc %s" $namespace (join " " .)) }}
{{- end }}
{{- if not $survivor }}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: {{ $claim }}
  labels: {app: {{ $name }}}
  annotations:
    helm.sh/hook: pre-install
    helm.sh/hook-weight: "-1"
    # The default would delete an existing claim.
    helm.sh/hook-delete-policy: hook-failed
spec:
  {{- (include "rollcall.claims" . | fromYaml).data | toYaml | nindent 2 }}
{{- end }}
---
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $name }}-restore
  labels: {app: {{ $name }}-restore}
  annotations:
    helm.sh/hook: pre-install
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
spec:
  backoffLimit: 0
  template:
    metadata:
      {{- include "rollcall.jobMetadata" (list . (dict "app" (printf "%s-restore" $name))) | nindent 6 }}
    spec:
      {{- include "rollcall.jobPod" . | nindent 6 }}
      containers:
        - name: rollcall
          {{- include "rollcall.container" . | nindent 10 }}
          command: [rollcall, cluster]
          args:
            {{- if $survivor }}
            - recover
            - --yes
            {{- else }}
            - restore
            - {{ printf "/backups/%s" (get $restore "file" | trimPrefix "/backups/") | quote }}
            {{- with $restore.epoch }}
            - --epoch={{ int64 . }}
            {{- end }}
            {{- end }}
            - --data-dir=/data/node
            - --advertise={{ $pod }}.{{ $name }}.{{ $namespace }}.svc:7900
            - --peer-advertise={{ $pod }}.{{ $name }}.{{ $namespace }}.svc:7901
          resources:
            {{- toYaml .Values.resources | nindent 12 }}
          volumeMounts:
            - {name: data, mountPath: /data}
            {{- if not $survivor }}
            - {name: backups, mountPath: /backups, readOnly: true}
            {{- end }}
      volumes:
        - {name: data, persistentVolumeClaim: {claimName: {{ $claim }}}}
        {{- with $restore.claim }}
        - {name: backups, persistentVolumeClaim: {claimName: {{ quote . }}}}
        {{- end }}
        {{- with $restore.secret }}
        - {name: backups, secret: {secretName: {{ quote . }}}}
        {{- end }}
{{- end }}
{{- end }}
