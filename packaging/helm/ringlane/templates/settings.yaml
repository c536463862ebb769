{{- with include "ringlane.toml" . -}}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "ringlane.fullname" $ }}-settings
  labels:
    {{- include "ringlane.labels" $ | nindent 4 }}
data:
  ringlane.toml: |
    {{- trim . | nindent 4 }}
{{- end }}
