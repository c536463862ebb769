{{- if .Values.metrics.rules -}}
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: {{ include "ringlane.fullname" . | quote }}
  labels:
    {{- merge (include "ringlane.labels" . | fromYaml) (.Values.metrics.labels | default dict) | toYaml | nindent 4 }}
spec:
  {{- .Files.Get "files/prometheus-rules.yml" | fromYaml | toYaml | nindent 2 }}
{{- end }}
