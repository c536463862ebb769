{{- $service := .Values.service -}}
apiVersion: v1
kind: Service
metadata:
  name: {{ include "ringlane.fullname" . | quote }}
  labels:
    {{- include "ringlane.labels" . | nindent 4 }}
  {{- with $service.annotations }}
  annotations:
    {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  {{- /* The default is left out, so that applying a manifest keeps a type that was set by hand. */}}
  {{- if ne $service.type "ClusterIP" }}
  type: {{ $service.type }}
  {{- end }}
  {{- range $key, $value := pick $service "clusterIP" "loadBalancerClass" "loadBalancerSourceRanges" }}
  {{- with $value }}
  {{ $key }}: {{ toJson . }}
  {{- end }}
  {{- end }}
  selector:
    {{- include "ringlane.selector" . | nindent 4 }}
  ports:
    - name: redis
      port: {{ int $service.port }}
      targetPort: 6379
      {{- with $service.nodePort }}
      nodePort: {{ int . }}
      {{- end }}
      {{- with $service.appProtocol }}
      appProtocol: {{ quote . }}
      {{- end }}
    - name: {{ include "ringlane.http" . }}
      port: 8379
    {{- if .Values.sentinel.enabled }}
    - name: sentinel
      port: 26379
    {{- end }}
    {{- if (.Values.memcached).enabled }}
    - name: memcached
      port: 11211
    {{- end }}
