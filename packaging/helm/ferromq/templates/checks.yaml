{{- /* Checks of values that the schema cannot express, and that belong to no object. */}}
{{- $sets := concat .Values.broker.names (list "namesrv" "controller") }}
{{- range (.Values.upgrade | default dict).allowUnready }}
{{- if not (has . $sets) }}
{{- fail (printf "upgrade.allowUnready: %s is none of %s" . (join ", " $sets)) }}
{{- end }}
{{- end }}
