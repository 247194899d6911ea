{{- $values := .Values.broker }}
{{- $isReplicated := eq .Values.mode "replicated" }}
{{- $keys := dict
  "brokerClusterName" .Values.clusterName
  "namesrvAddr" (include "ferromq.namesrvAddr" .)
  "listenPort" 10911
  "haListenPort" 10912
  "storePathRootDir" "/home/rocketmq/store"
  "enableControllerMode" $isReplicated
  "metricsExporterType" "PROM"
  "metricsPromExporterPort" 5557
}}
{{- $reserved := "brokerIP[12]|advertisedListeners|brokerId|brokerRole|storePath.*|asyncLearner|fetchNameSrvAddrByDnsLookup|aclEnable|auth(entic|oriz)ationEnabled|initAuthenticationUser|innerClientAuthenticationCredentials" }}

{{- if $isReplicated }}
{{- $keys = merge $keys (dict
  "controllerAddr" (include "ferromq.addresses" (dict "root" . "set" "controller" "replicas" .Values.controller.replicas "port" 9878))
  "allAckInSyncStateSet" true
  "minInSyncReplicas" 2
) }}
{{- end }}

{{- if .Values.auth.existingSecret }}
{{- $keys = merge $keys (dict
  "authenticationEnabled" true
  "authenticationProvider" "org.apache.rocketmq.auth.authentication.provider.DefaultAuthenticationProvider"
  "authenticationMetadataProvider" "org.apache.rocketmq.auth.authentication.provider.LocalAuthenticationMetadataProvider"
  "authorizationEnabled" true
  "authorizationProvider" "org.apache.rocketmq.auth.authorization.provider.DefaultAuthorizationProvider"
  "authorizationMetadataProvider" "org.apache.rocketmq.auth.authorization.provider.LocalAuthorizationMetadataProvider"
) }}
{{- end }}

{{- /* An upgrade with --reuse-values lacks this section. */}}
{{- with .Values.tieredStorage }}
{{- if .bucket }}
{{- if not (or .existingSecret ($.Values.broker.config).objectStoreCredentialsFile ($.Values.broker.config).objectStoreWebIdentityTokenFile) }}
{{- fail "set tieredStorage.existingSecret, or objectStoreCredentialsFile or objectStoreWebIdentityTokenFile in broker.config" }}
{{- end }}
{{- $reserved = printf "%s|objectStore(Access|Secret)Key" $reserved }}
{{- $keys = merge $keys (dict
  "messageStorePlugIn" "org.apache.rocketmq.tieredstore.TieredMessageStore"
  "tieredBackendServiceProvider" "s3"
  "objectStoreEndpoint" (required "tieredStorage.endpoint must be the URL of the S3 server" .endpoint)
  "objectStoreRegion" (.region | default "us-east-1")
  "objectStoreBucket" .bucket
) }}
{{- end }}
{{- end }}

{{- /* A stopping master forwards for a sixth longer than this key says. 25 s remain for the preStop hook, the handover and the flush. */}}
{{- $config := $values.config | default dict }}
{{- $wait := dig "shutdownWaitTimeSeconds" 30 $config | int }}
{{- $needed := add 25 (ternary (div (mul $wait 7) 6) 0 $isReplicated) }}
{{- if eq (dig "enableShutdownGracefully" false $config | toString | lower) "true" }}
{{- $needed = add $needed $wait }}
{{- end }}
{{- if lt (int64 $values.terminationGracePeriodSeconds) $needed }}
{{- fail (printf "broker.terminationGracePeriodSeconds must be at least %d with shutdownWaitTimeSeconds=%d" $needed $wait) }}
{{- end }}

{{- range $name := $values.names }}
{{- $own := dict "brokerName" $name }}
{{- if and $isReplicated $values.groupService }}
{{- $_ := set $own "replicaGroupAddress" (printf "%s-%s-group.%s:10911" (include "ferromq.name" $) $name (include "ferromq.domain" $)) }}
{{- with ($.Values.external).host }}
{{- $_ := set $own "replicaGroupListeners" (printf "external://%s:%s" . (include "ferromq.nodePort" (list $ $name))) }}
{{- end }}
{{- end }}
{{- $conf := include "ferromq.properties" (dict "root" $ "path" "broker.config" "user" $config "chart" (merge $own $keys) "reserved" $reserved) }}
{{- /*
The claim has the name of the mode, so Kubernetes rejects a change of it. Otherwise an empty replica could be elected
before the broker that has the messages.
*/}}
{{ include "ferromq.server" (dict
  "root" $
  "server" "broker"
  "set" $name
  "path" "broker"
  "values" $values
  "replicas" (ternary $values.replicas 1 $isReplicated)
  "conf" $conf
  "ports" (dict "broker" 10911 "vip" 10909 "replication" 10912 "metrics" 5557)
  "claim" $.Values.mode
  "separate" $.Values.antiAffinity.required
  "warmUp" 0
) }}
{{- end }}
