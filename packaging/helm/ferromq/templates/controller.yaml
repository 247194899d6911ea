{{- if eq .Values.mode "replicated" }}
{{- $values := .Values.controller }}
{{- $keys := dict
  "controllerType" "DLedger"
  "controllerDLegerGroup" "controllers"
  "controllerDLegerPeers" (include "ferromq.addresses" (dict "root" . "set" "controller" "replicas" $values.replicas "port" 9878 "ids" true))
  "controllerStorePath" "/home/rocketmq/store"
  "enableElectUncleanMaster" false
  "metricsExporterType" "PROM"
  "metricsPromExporterPort" 5557
}}
{{- $conf := include "ferromq.properties" (dict "root" . "path" "controller.config" "user" $values.config "chart" $keys "reserved" "controllerDLegerSelfId") }}
{{ include "ferromq.server" (dict
  "root" .
  "server" "controller"
  "set" "controller"
  "path" "controller"
  "values" $values
  "replicas" $values.replicas
  "conf" $conf
  "ports" (dict "controller" 9878 "metrics" 5557)
  "claim" "data"
  "separate" .Values.antiAffinity.required
  "warmUp" 0
) }}
{{- end }}
