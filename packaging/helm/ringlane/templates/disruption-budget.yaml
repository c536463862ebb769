{{- if include "ringlane.isCluster" . -}}
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ include "ringlane.fullname" . | quote }}
  labels:
    {{- include "ringlane.labels" . | nindent 4 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      {{- include "ringlane.selector" . | nindent 6 }}
{{- end }}
