{{- $auth := .Values.auth }}
{{- if and (not $auth.existingSecret) (or (not $auth.usersSecret) (include "ringlane.isCluster" .)) }}
{{- $name := include "ringlane.passwordSecret" . }}
{{- $drawn := (lookup "v1" "Secret" .Release.Namespace $name).data | default dict -}}
apiVersion: v1
kind: Secret
metadata:
  name: {{ $name }}
  labels:
    {{- include "ringlane.labels" . | nindent 4 }}
  annotations:
    # The volumes outlive the release, and a new installation resumes their cluster.
    helm.sh/resource-policy: keep
# Argo CD and `helm template` have no `lookup`, and generate new passwords each time. Applying those must fail, because
# a restarted pod could not reach the others. Use auth.existingSecret there.
immutable: true
data:
  {{- range list "password" "cluster-password" }}
  {{ . }}: {{ get $drawn . | default (randAlphaNum 40 | b64enc) | quote }}
  {{- end }}
{{- end }}
