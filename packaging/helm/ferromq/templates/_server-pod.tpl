{{/* The pod template of a set of servers. Takes the arguments of ferromq.server, and the pods' labels as `selector`. */}}
{{- define "ferromq.serverPod" -}}
{{- $all := .root.Values -}}
{{- $isReplicated := gt (int .replicas) 1 -}}
{{- /* In a set of two, ferromq.checkReady guards the first step of an update, and Kubernetes the second. */ -}}
{{- $awaitsPeers := and (gt (int .replicas) 2) (not (include "ferromq.allowsUnready" .)) -}}
{{- /* The next pod must not stop while the others have this one's old address. Evictions ignore minReadySeconds. */ -}}
{{- $delay := add $all.dns.cacheSeconds .warmUp -}}
{{- $files := dict (printf "%s.conf" .server) .conf "start.sh" (include "ferromq.script" (list .root "start.sh")) -}}
{{- if $awaitsPeers -}}
{{- $_ := set $files "check-peers.sh" (include "ferromq.script" (list .root "check-peers.sh")) -}}
{{- end -}}
{{- $annotations := include "ferromq.fileAnnotations" $files | fromYaml -}}
{{- if and .ports.metrics $all.metrics.annotations -}}
{{- $annotations = merge $annotations (dict "prometheus.io/scrape" "true" "prometheus.io/port" (toString .ports.metrics)) -}}
{{- end -}}
metadata:
  labels:
    {{- merge (dict) .selector (.values.podLabels | default dict) | toYaml | nindent 4 }}
  annotations:
    {{- merge $annotations (.values.podAnnotations | default dict) | toYaml | nindent 4 }}
spec:
  {{- include "ferromq.podSettings" . | nindent 2 }}
  terminationGracePeriodSeconds: {{ .values.terminationGracePeriodSeconds | default 60 | int }}
  {{- if $isReplicated }}
  {{- $term := dict "topologyKey" $all.antiAffinity.topologyKey "labelSelector" (dict "matchLabels" .selector) }}
  affinity:
    podAntiAffinity:
      {{- if .separate }}
      requiredDuringSchedulingIgnoredDuringExecution:
        {{- list $term | toYaml | nindent 8 }}
      {{- else }}
      preferredDuringSchedulingIgnoredDuringExecution:
        {{- list (dict "weight" 100 "podAffinityTerm" $term) | toYaml | nindent 8 }}
      {{- end }}
  {{- end }}
  containers:
    - name: {{ .server }}
      {{- include "ferromq.containerSettings" . | nindent 6 }}
      command: [sh, /etc/ferromq/start.sh, {{ .server }}]
      env:
        - name: POD_NAME
          valueFrom:
            fieldRef: {fieldPath: metadata.name}
        - name: POD_HOST
          value: $(POD_NAME).{{ include "ferromq.podDomain" .root }}
        {{- /* For mqadmin in the pod. */}}
        - name: NAMESRV_ADDR
          value: {{ include "ferromq.namesrvAddr" .root }}
        {{- /* Log to standard error only. */}}
        - name: FERROMQ_LOG_FILE
          value: ""
        {{- if and (eq .server "broker") $all.auth.existingSecret }}
        {{- $keys := dict "ROCKETMQ_ACCESS_KEY" "admin-username" "ROCKETMQ_SECRET_KEY" "admin-password" "BROKER_ACCESS_KEY" "broker-username" "BROKER_SECRET_KEY" "broker-password" }}
        {{- include "ferromq.credentials" (list $all.auth.existingSecret $keys) | trim | nindent 8 }}
        {{- end }}
        {{- if and (eq .server "broker") ($all.tieredStorage).bucket ($all.tieredStorage).existingSecret }}
        {{- $keys := dict "TIER_ACCESS_KEY" "access-key" "TIER_SECRET_KEY" "secret-key" }}
        {{- include "ferromq.credentials" (list $all.tieredStorage.existingSecret $keys) | trim | nindent 8 }}
        {{- end }}
        {{- if and (eq .server "broker") ($all.external).host }}
        - name: EXTERNAL_HOST
          value: {{ quote $all.external.host }}
        - name: EXTERNAL_FIRST_PORT
          value: {{ include "ferromq.nodePort" (list .root .set) | quote }}
        {{- end }}
        {{- with include "ferromq.env" . }}
        {{- . | nindent 8 }}
        {{- end }}
      ports:
        {{- range $portName, $port := .ports }}
        - {name: {{ $portName }}, containerPort: {{ $port }}}
        {{- end }}
      {{- if or (eq .server "broker") (and (eq .server "namesrv") $isReplicated) }}
      {{- /* Services still send connections to a deleted pod until each node has learnt of the deletion. */}}
      lifecycle:
        preStop:
          exec: {command: [sleep, "5"]}
      {{- end }}
      {{- if $awaitsPeers }}
      {{- /* It only delays readiness, and never restarts the container. */}}
      startupProbe:
        exec:
          command:
            - sh
            - /etc/ferromq/check-peers.sh
            - {{ if .ports.metrics }}http{{ else }}tcp{{ end }}
            - {{ .ports.metrics | default (get .ports .server) | quote }}
        initialDelaySeconds: {{ $delay }}
        periodSeconds: 2
        timeoutSeconds: 30
        failureThreshold: 2147483647
      {{- end }}
      {{- /*
      /health succeeds during recovery. Five minutes of failures let a broker restart in-process first; controllers
      replace a hung master long before.
      */}}
      livenessProbe:
        {{- if .ports.metrics }}
        httpGet: {path: /health, port: metrics}
        {{- else }}
        tcpSocket: {port: {{ .server }}}
        {{- end }}
        periodSeconds: 10
        timeoutSeconds: 5
        failureThreshold: 30
      readinessProbe:
        {{- if .ports.metrics }}
        httpGet: {path: "/ready?for=service", port: metrics}
        {{- else }}
        tcpSocket: {port: {{ .server }}}
        {{- end }}
        {{- if $isReplicated }}
        initialDelaySeconds: {{ $delay }}
        {{- end }}
        periodSeconds: 2
        timeoutSeconds: 5
        failureThreshold: 3
      volumeMounts:
        - {name: {{ .claim }}, mountPath: /home/rocketmq/store}
        - {name: config, mountPath: /etc/ferromq, readOnly: true}
        - {name: run, mountPath: /run/ferromq}
        - {name: tmp, mountPath: /tmp}
        {{- with include "ferromq.extraVolumeMounts" . }}
        {{- . | nindent 8 }}
        {{- end }}
  volumes:
    {{- include "ferromq.fileVolume" $files | nindent 4 }}
    {{- /* In memory, because the configuration file has passwords. */}}
    - name: run
      emptyDir: {medium: Memory, sizeLimit: 8Mi}
    - name: tmp
      emptyDir: {}
    {{- with include "ferromq.extraVolumes" . }}
    {{- . | nindent 4 }}
    {{- end }}
{{- end -}}
