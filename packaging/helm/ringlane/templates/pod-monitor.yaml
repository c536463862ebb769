{{- if .Values.metrics.podMonitor }}
{{- $fullname := include "ringlane.fullname" . | quote -}}
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: {{ $fullname }}
  labels:
    {{- merge (include "ringlane.labels" . | fromYaml) (.Values.metrics.labels | default dict) | toYaml | nindent 4 }}
spec:
  selector:
    matchLabels:
      {{- include "ringlane.selector" . | nindent 6 }}
  podMetricsEndpoints:
    - port: {{ include "ringlane.http" . }}
      scheme: {{ include "ringlane.http" . }}
      path: /metrics
      {{- with .Values.metrics.interval }}
      interval: {{ . }}
      {{- end }}
      authorization:
        credentials:
          {{- .Values.metrics.passwordFrom | default (dict "name" (include "ringlane.passwordSecret" .) "key" "password") | toYaml | nindent 10 }}
      {{- with include "ringlane.tlsSecret" . }}
      tlsConfig:
        serverName: {{ $fullname }}
        ca:
          secret: {name: {{ quote . }}, key: {{ quote $.Values.tls.caKey }}}
        {{- if include "ringlane.wantsClientCertificate" $ }}
        cert:
          secret: {name: {{ quote . }}, key: tls.crt}
        keySecret: {name: {{ quote . }}, key: tls.key}
        {{- end }}
      {{- end }}
      # The autoscaler selects the gauge of this release by that label.
      relabelings:
        - {action: replace, targetLabel: app, replacement: {{ $fullname }}}
{{- end }}
