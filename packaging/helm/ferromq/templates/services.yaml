# Gives each pod a DNS name. Pods need each other's names to become ready, and a stopping master still forwards.
apiVersion: v1
kind: Service
metadata:
  {{- include "ferromq.metadata" (list . "pods") | nindent 2 }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector:
    {{- include "ferromq.selector" . | nindent 4 }}
---
# The name server address of remoting clients.
apiVersion: v1
kind: Service
metadata:
  {{- include "ferromq.metadata" (list . "namesrv") | nindent 2 }}
spec:
  selector:
    {{- include "ferromq.selector" . | nindent 4 }}
    app.kubernetes.io/component: namesrv
  ports:
    - {name: namesrv, port: 9876, targetPort: namesrv}
---
# The endpoint of gRPC clients. Any broker serves them, and forwards what is for another.
apiVersion: v1
kind: Service
metadata:
  {{- include "ferromq.metadata" (list . "grpc") | nindent 2 }}
spec:
  selector:
    {{- include "ferromq.selector" . | nindent 4 }}
    app.kubernetes.io/component: broker
  ports:
    - {name: grpc, port: 8081, targetPort: broker}
{{- if eq .Values.mode "replicated" }}
{{- range $name := .Values.broker.names }}
---
# The address of a replica group in routes. A replica forwards requests to its master.
apiVersion: v1
kind: Service
metadata:
  {{- include "ferromq.metadata" (list $ (printf "%s-group" $name)) | nindent 2 }}
spec:
  selector:
    {{- include "ferromq.selector" $ | nindent 4 }}
    app.kubernetes.io/component: broker
    ferromq/set: {{ quote $name }}
  ports:
    - {name: broker, port: 10911, targetPort: broker}
    - {name: vip, port: 10909, targetPort: vip}
{{- end }}
{{- end }}
