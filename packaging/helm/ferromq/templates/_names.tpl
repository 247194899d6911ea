{{/* Names, labels and addresses. */}}

{{/* The prefix of all names. */}}
{{- define "ferromq.name" -}}
{{- $name := ternary .Release.Name (printf "%s-ferromq" .Release.Name) (contains "ferromq" .Release.Name) -}}
{{- if not (regexMatch "^[a-z][-a-z0-9]*$" $name) -}}
{{- fail "the release name is part of Service names: it must begin with a letter and have no dot" -}}
{{- end -}}
{{- $name -}}
{{- end -}}

{{/* The labels of all pods of the release. */}}
{{- define "ferromq.selector" -}}
app.kubernetes.io/name: ferromq
app.kubernetes.io/instance: {{ quote .Release.Name }}
{{- end -}}

{{- define "ferromq.labels" -}}
{{ include "ferromq.selector" . }}
app.kubernetes.io/version: {{ quote .Chart.AppVersion }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
{{- end -}}

{{/* The metadata of an object. Takes the root and the end of the name. */}}
{{- define "ferromq.metadata" -}}
{{- $root := first . -}}
name: {{ include "ferromq.name" $root }}-{{ last . }}
namespace: {{ quote $root.Release.Namespace }}
labels:
  {{- include "ferromq.labels" $root | nindent 2 }}
{{- end -}}

{{/* The DNS suffix of Services. */}}
{{- define "ferromq.domain" -}}
{{ .Release.Namespace }}.svc.{{ .Values.dns.clusterDomain }}
{{- end -}}

{{/* The DNS suffix of pods: the headless Service. */}}
{{- define "ferromq.podDomain" -}}
{{ include "ferromq.name" . }}-pods.{{ include "ferromq.domain" . }}
{{- end -}}

{{- define "ferromq.nameServerReplicas" -}}
{{ .Values.nameServer.replicas | default (ternary 2 1 (eq .Values.mode "replicated")) }}
{{- end -}}

{{/* `HOST:PORT;HOST:PORT` of the pods of a StatefulSet. With `ids`, each begins with a controller's id. */}}
{{- define "ferromq.addresses" -}}
{{- range $ordinal := until (int .replicas) -}}
{{- if $ordinal }};{{ end -}}
{{- if $.ids }}n{{ $ordinal }}-{{ end -}}
{{ include "ferromq.name" $.root }}-{{ $.set }}-{{ $ordinal }}.{{ include "ferromq.podDomain" $.root }}:{{ $.port }}
{{- end -}}
{{- end -}}

{{- define "ferromq.namesrvAddr" -}}
{{ include "ferromq.addresses" (dict "root" . "set" "namesrv" "replicas" (include "ferromq.nameServerReplicas" .) "port" 9876) }}
{{- end -}}

{{/*
The first node port of a set. Takes the root and the set. A port does not depend on the order of broker.names, because
it must never lead to another broker than the one that advertises it.
*/}}
{{- define "ferromq.nodePort" -}}
{{- $ports := merge (dict) ((first .).Values.external.ports | default dict) (dict "namesrv" 30876 "broker-a" 30910 "broker-b" 30920) -}}
{{- get $ports (last .) | required (printf "external.ports.%s must be the first node port of that broker" (last .)) | int -}}
{{- end -}}
