{{- if eq .Values.workload "StatefulSet" -}}
# This headless Service gives each node a stable DNS name.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "ringlane.headlessService" . }}
  labels:
    {{- include "ringlane.labels" . | nindent 4 }}
spec:
  clusterIP: None
  # Nodes become ready only after they have found each other, so their names must resolve before that.
  publishNotReadyAddresses: true
  selector:
    {{- include "ringlane.selector" . | nindent 4 }}
  ports:
    - {name: redis, port: 6379}
    - {name: node, port: 16379}
    {{- if (.Values.memcached).enabled }}
    - {name: memcached, port: 11211}
    {{- end }}
{{- end }}
