{{/*
A server's configuration file: the user's keys, then the chart's.

  root      the root context
  path      where the user's keys are in the values, for errors
  user      the user's keys
  chart     the chart's keys
  reserved  a pattern for further keys that the user must not set
*/}}
{{- define "ferromq.properties" -}}
{{- with include "ferromq.tlsDirectory" .root -}}
{{- $_ := set $.chart "tls.directory" . -}}
{{- end -}}
{{- $reserved := printf "(?i)^(%s|%s|bindAddress|metricsPromExporterHost)$" (keys .chart | join "|") .reserved -}}
{{- range $key, $value := .user -}}
{{- if regexMatch $reserved $key -}}
{{- fail (printf "%s.%s cannot be set: the chart's addresses, volumes, probes, credentials or durability depend on it" $.path $key) -}}
{{- end -}}
{{ $key }}={{ include "ferromq.propertyValue" $value }}
{{ end -}}
{{- range $key, $value := .chart -}}
{{ $key }}={{ include "ferromq.propertyValue" $value }}
{{ end -}}
{{- end -}}

{{/*
Escapes what a server would read as an escape, a comment, quotes or a variable. Helm reads numbers as floats, which
only JSON prints without an exponent.
*/}}
{{- define "ferromq.propertyValue" -}}
{{- if kindIs "string" . -}}
{{- regexReplaceAll `(\pZ)/` (regexReplaceAll `[\\#"'“‘$~]` . `\$0`) `$1\/` -}}
{{- else -}}
{{- toJson . -}}
{{- end -}}
{{- end -}}
