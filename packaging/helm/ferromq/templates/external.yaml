{{- /* The Services for clients outside the cluster. An upgrade with --reuse-values lacks this section. */}}
{{- if (.Values.external).host }}
{{- $isReplicated := eq .Values.mode "replicated" }}
{{- range $set, $_ := .Values.external.ports }}
{{- if not (has $set (append $.Values.broker.names "namesrv")) }}
{{- fail (printf "external.ports.%s is neither namesrv nor one of broker.names" $set) }}
{{- end }}
{{- end }}

{{- $port := include "ferromq.nodePort" (list . "namesrv") }}
{{- $services := list (dict "name" "namesrv" "port" $port "target" "external" "selector" (dict "ferromq/set" "namesrv")) }}
{{- range $set := .Values.broker.names }}
{{- $first := include "ferromq.nodePort" (list $ $set) }}
{{- if and $isReplicated $.Values.broker.groupService }}
{{- $services = append $services (dict "name" (printf "%s-group" $set) "port" $first "target" "broker" "selector" (dict "ferromq/set" $set)) }}
{{- end }}
{{- range $ordinal := until (ternary $.Values.broker.replicas 1 $isReplicated | int) }}
{{- $name := printf "%s-%d" $set $ordinal }}
{{- $pod := dict "statefulset.kubernetes.io/pod-name" (printf "%s-%s" (include "ferromq.name" $) $name) }}
{{- $services = append $services (dict "name" $name "port" (add $first 1 $ordinal | toString) "target" "broker" "selector" $pod "isPod" true) }}
{{- end }}
{{- end }}

{{- $owners := dict }}
{{- range $services }}
{{- if hasKey $owners .port }}
{{- fail (printf "external.ports: %s and %s would both have the port %s" (get $owners .port) .name .port) }}
{{- end }}
{{- $_ := set $owners .port .name }}
---
apiVersion: v1
kind: Service
metadata:
  {{- include "ferromq.metadata" (list $ (printf "%s-ext" .name)) | nindent 2 }}
spec:
  type: NodePort
  {{- /* A broker's own address is in the routes before its pod is ready. */}}
  publishNotReadyAddresses: {{ hasKey . "isPod" }}
  selector:
    {{- include "ferromq.selector" $ | nindent 4 }}
    {{- toYaml .selector | nindent 4 }}
  ports:
    - {name: {{ .target }}, port: {{ .port }}, nodePort: {{ .port }}, targetPort: {{ .target }}}
{{- end }}
{{- end }}
