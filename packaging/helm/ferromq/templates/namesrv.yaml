{{- $values := .Values.nameServer }}
{{- $keys := dict "listenPort" 9876 "kvConfigPath" "/home/rocketmq/store/kvConfig.json" }}
{{- $ports := dict "namesrv" 9876 }}
{{- if (.Values.external).host }}
{{- $_ := set $keys "listenerPorts" "external:19876" }}
{{- $_ = set $ports "external" 19876 }}
{{- end }}
{{- $conf := include "ferromq.properties" (dict "root" . "path" "nameServer.config" "user" $values.config "chart" $keys "reserved" "enableControllerInNamesrv") }}
{{- /* Brokers notice a new name server within 5 s. Until they have registered, it has no routes. */}}
{{ include "ferromq.server" (dict
  "root" .
  "server" "namesrv"
  "set" "namesrv"
  "path" "nameServer"
  "values" $values
  "replicas" (include "ferromq.nameServerReplicas" .)
  "conf" $conf
  "ports" $ports
  "claim" "data"
  "separate" false
  "warmUp" 10
) }}
