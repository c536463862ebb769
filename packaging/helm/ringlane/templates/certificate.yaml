{{- with .Values.tls.issuerRef }}
{{- $service := include "ringlane.fullname" $ }}
{{- $nodes := include "ringlane.headlessService" $ }}
{{- $names := list $service "localhost" }}
{{- range list "" ".svc" (print "." (include "ringlane.domain" $)) }}
{{- $names = concat $names (list (print $service "." $.Release.Namespace .) (print "*." $nodes "." $.Release.Namespace .)) }}
{{- end -}}
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  name: {{ quote $service }}
  labels:
    {{- include "ringlane.labels" $ | nindent 4 }}
spec:
  secretName: {{ include "ringlane.tlsSecret" $ }}
  issuerRef:
    {{- toYaml . | nindent 4 }}
  privateKey: {algorithm: ECDSA, size: 256, encoding: PKCS8}
  # The probes, the backup and tls-cluster present this certificate as a client.
  usages: [digital signature, server auth, client auth]
  # These name the Service, each pod, and the end of `kubectl port-forward`.
  dnsNames:
    {{- concat $names ($.Values.tls.dnsNames | default list) | uniq | toYaml | nindent 4 }}
{{- end }}
