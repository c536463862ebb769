{{- if eq .Values.workload "Deployment" -}}
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ include "ringlane.fullname" . | quote }}
  labels:
    {{- include "ringlane.labels" . | nindent 4 }}
  {{- with .Values.workloadAnnotations }}
  annotations:
    {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  replicas: 1
  # Never run two pods at once, because each would hold only some of the keys.
  strategy: {type: Recreate}
  selector:
    matchLabels:
      {{- include "ringlane.selector" . | nindent 6 }}
  template:
    {{- include "ringlane.pod" . | nindent 4 }}
{{- if .Values.persistence.volume }}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: {{ include "ringlane.fullname" . | quote }}
  labels:
    {{- include "ringlane.labels" . | nindent 4 }}
  annotations:
    helm.sh/resource-policy: keep
spec:
  # docs/persistence.md explains how to size the volume.
  {{- include "ringlane.claim" .Values.persistence | nindent 2 }}
{{- end }}
{{- end }}
