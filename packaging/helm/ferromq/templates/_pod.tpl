{{/* What the pods of the servers and of the Job have in common. */}}

{{/* Fields of a pod's specification. Takes `root`, and the section of the values as `values`. */}}
{{- define "ferromq.podSettings" -}}
{{- $all := .root.Values -}}
automountServiceAccountToken: false
enableServiceLinks: false
securityContext:
  runAsNonRoot: true
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: {type: RuntimeDefault}
  {{- range $key, $id := $all.podSecurityContext }}
  {{- if not (kindIs "invalid" $id) }}
  {{ $key }}: {{ int64 $id }}
  {{- end }}
  {{- end }}
{{- with $all.image.pullSecrets }}
imagePullSecrets:
  {{- range . }}
  - name: {{ quote . }}
  {{- end }}
{{- end }}
{{- range $key, $value := pick .values "nodeSelector" "tolerations" "priorityClassName" "serviceAccountName" }}
{{- if $value }}
{{ dict $key $value | toYaml }}
{{- end }}
{{- end }}
{{- end -}}

{{/* Fields of a container. Takes the same. */}}
{{- define "ferromq.containerSettings" -}}
{{- $image := .root.Values.image -}}
image: {{ printf "%s:%s" $image.repository ($image.tag | default .root.Chart.AppVersion) | quote }}
imagePullPolicy: {{ $image.pullPolicy }}
{{- with .values.resources }}
resources:
  {{- toYaml . | nindent 2 }}
{{- end }}
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: {drop: [ALL]}
{{- end -}}

{{/* Environment variables from the Secret of the users. Takes its name, and its keys by variable. */}}
{{- define "ferromq.credentials" -}}
{{- range $variable, $key := last . }}
- name: {{ $variable }}
  valueFrom:
    secretKeyRef: {name: {{ quote (first $) }}, key: {{ $key }}}
{{- end }}
{{- end -}}

{{/* The text of a script in files/. Takes the root and its name. */}}
{{- define "ferromq.script" -}}
{{ (first .).Files.Get (printf "files/%s" (last .)) | replace "\r\n" "\n" }}
{{- end -}}

{{/*
A pod's files are annotations, which a volume shows. Unlike a ConfigMap, they change together with the pod template or
not at all. Both templates take the files' texts by name.
*/}}
{{- define "ferromq.fileAnnotations" -}}
{{- range $name, $text := . }}
ferromq/{{ $name }}: {{ quote $text }}
{{- end }}
{{- end -}}

{{- define "ferromq.fileVolume" -}}
- name: config
  downwardAPI:
    items:
      {{- range $name, $_ := . }}
      - path: {{ $name }}
        fieldRef: {fieldPath: "metadata.annotations['ferromq/{{ $name }}']"}
      {{- end }}
{{- end -}}
