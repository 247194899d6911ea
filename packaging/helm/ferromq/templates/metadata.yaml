{{- /* --reuse-values leaves out a new chart's defaults, so they are repeated here. */}}
{{- $values := .Values.metadata | default dict }}
{{- $sources := list $values.inline $values.existingConfigMap $values.existingSecret | compact }}
{{- if gt (len $sources) 1 }}
{{- fail "set only one of metadata.inline, metadata.existingConfigMap and metadata.existingSecret" }}
{{- end }}
{{- if $sources }}
{{- $name := include "ferromq.name" . }}
{{- $key := $values.key | default "metadata.yaml" }}
{{- $settings := dict "root" . "values" $values }}
{{- $files := dict "apply.sh" (include "ferromq.script" (list . "apply.sh")) }}
{{- /* The NetworkPolicy admits pods with the release's labels. */}}
{{- $labels := merge (include "ferromq.selector" . | fromYaml) (dict "app.kubernetes.io/component" "metadata") }}
{{- if $values.inline }}
# The file may have passwords.
apiVersion: v1
kind: Secret
metadata:
  {{- include "ferromq.metadata" (list . "metadata") | nindent 2 }}
data:
  {{ quote $key }}: {{ b64enc $values.inline | quote }}
{{- end }}
---
apiVersion: batch/v1
kind: Job
metadata:
  {{- include "ferromq.metadata" (list . "metadata") | nindent 2 }}
  annotations:
    helm.sh/hook: post-install,post-upgrade
    helm.sh/hook-delete-policy: before-hook-creation
spec:
  {{- /* A master can stop during an attempt. Each attempt has its own pod, whose log stays for a day. */}}
  backoffLimit: 2
  ttlSecondsAfterFinished: 86400
  activeDeadlineSeconds: {{ $values.timeoutSeconds | default 1800 | int }}
  template:
    metadata:
      labels:
        {{- merge $labels ($values.podLabels | default dict) | toYaml | nindent 8 }}
      annotations:
        {{- merge (include "ferromq.fileAnnotations" $files | fromYaml) ($values.podAnnotations | default dict) | toYaml | nindent 8 }}
    spec:
      {{- include "ferromq.podSettings" $settings | nindent 6 }}
      restartPolicy: Never
      containers:
        - name: apply
          {{- include "ferromq.containerSettings" $settings | nindent 10 }}
          command:
            {{- /* A shell that is PID 1 ignores SIGTERM, and would apply an outdated file. */}}
            - tini
            - --
            - sh
            - /etc/ferromq/apply.sh
            - /etc/ferromq-metadata/{{ $key }}
            - {{ quote .Values.clusterName }}
            - {{ ternary .Values.broker.replicas 1 (eq .Values.mode "replicated") | quote }}
            {{- range .Values.broker.names }}
            - {{ quote . }}
            {{- end }}
          env:
            - name: POD_PREFIX
              value: {{ $name }}
            - name: POD_DOMAIN
              value: {{ include "ferromq.podDomain" . }}
            - name: NAMESRV_ADDR
              value: {{ include "ferromq.namesrvAddr" . }}
            {{- with .Values.auth.existingSecret }}
            {{- $keys := dict "ROCKETMQ_ACCESS_KEY" "admin-username" "ROCKETMQ_SECRET_KEY" "admin-password" }}
            {{- include "ferromq.credentials" (list . $keys) | trim | nindent 12 }}
            {{- end }}
            {{- with include "ferromq.env" $settings }}
            {{- . | nindent 12 }}
            {{- end }}
          volumeMounts:
            - {name: config, mountPath: /etc/ferromq, readOnly: true}
            - {name: metadata, mountPath: /etc/ferromq-metadata, readOnly: true}
            {{- with include "ferromq.extraVolumeMounts" $settings }}
            {{- . | nindent 12 }}
            {{- end }}
      volumes:
        {{- include "ferromq.fileVolume" $files | nindent 8 }}
        - name: metadata
          {{- if $values.existingConfigMap }}
          configMap: {name: {{ quote $values.existingConfigMap }}}
          {{- else }}
          secret: {secretName: {{ $values.existingSecret | default (printf "%s-metadata" $name) | quote }}}
          {{- end }}
        {{- with include "ferromq.extraVolumes" $settings }}
        {{- . | nindent 8 }}
        {{- end }}
{{- end }}
