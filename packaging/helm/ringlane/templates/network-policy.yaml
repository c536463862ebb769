{{- if .Values.networkPolicy.enabled -}}
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ include "ringlane.fullname" . | quote }}
  labels:
    {{- include "ringlane.labels" . | nindent 4 }}
spec:
  podSelector:
    matchLabels:
      {{- include "ringlane.selector" . | nindent 6 }}
  policyTypes: [Ingress]
  ingress:
    # Only the nodes reach all ports, which includes the node port.
    - from:
        - podSelector:
            matchLabels:
              {{- include "ringlane.selector" . | nindent 14 }}
    - ports:
        - {protocol: TCP, port: 6379}
        # These are the ports of up to 256 lanes.
        - {protocol: TCP, port: 7379, endPort: 7634}
        - {protocol: TCP, port: 8379}
        {{- if .Values.sentinel.enabled }}
        - {protocol: TCP, port: 6380}
        - {protocol: TCP, port: 26379}
        {{- end }}
        {{- if (.Values.memcached).enabled }}
        - {protocol: TCP, port: 11211}
        {{- end }}
      {{- with .Values.networkPolicy.clients }}
      from:
        {{- toYaml . | nindent 8 }}
        {{- if $.Values.backup.schedule }}
        - podSelector:
            matchLabels:
              {{- include "ringlane.backupSelector" $ | nindent 14 }}
        {{- end }}
      {{- end }}
{{- end }}
