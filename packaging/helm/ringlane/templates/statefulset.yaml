{{- if eq .Values.workload "StatefulSet" }}
{{- $fullname := include "ringlane.fullname" . }}
{{- $annotations := deepCopy (.Values.workloadAnnotations | default dict) }}
{{- $replicas := int .Values.replicas }}
{{- /*
With the autoscaler there is no `replicas`, so that an upgrade does not reset the size. But Kubernetes sets the field
to 1 when an upgrade removes it, which would delete the other nodes and their volumes. A StatefulSet that has had the
field therefore keeps it, with its present value. The annotation marks those that have not.
*/}}
{{- if .Values.autoscaling.enabled }}
{{- $live := lookup "apps/v1" "StatefulSet" .Release.Namespace $fullname }}
{{- if and $live (not (dig "metadata" "annotations" "ringlane/replicas-unset" "" $live)) }}
{{- $replicas = max $live.spec.replicas .Values.autoscaling.minReplicas }}
{{- else }}
{{- $replicas = 0 }}
{{- $_ := set $annotations "ringlane/replicas-unset" "true" }}
{{- end }}
{{- end -}}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ quote $fullname }}
  labels:
    {{- include "ringlane.labels" . | nindent 4 }}
  {{- with $annotations }}
  annotations:
    {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  {{- with $replicas }}
  replicas: {{ . }}
  {{- end }}
  {{- if .Values.autoscaling.enabled }}
  # The data of a pod that is scaled away has moved to the other pods.
  persistentVolumeClaimRetentionPolicy: {whenScaled: Delete, whenDeleted: Retain}
  {{- end }}
  serviceName: {{ include "ringlane.headlessService" . }}
  # Start all pods at once, because the first node of a cluster is not ready until it has found the others.
  podManagementPolicy: Parallel
  selector:
    matchLabels:
      {{- include "ringlane.selector" . | nindent 6 }}
  template:
    {{- include "ringlane.pod" . | nindent 4 }}
  {{- if .Values.persistence.volume }}
  # This volume holds the node's identity, Raft log and journal. docs/persistence.md explains how to size it.
  {{- /* A claim template cannot change, so it has no labels. Kubernetes gives the claims those of the selector. */}}
  volumeClaimTemplates:
    - metadata:
        name: node
      spec:
        {{- include "ringlane.claim" .Values.persistence | nindent 8 }}
  {{- end }}
{{- end }}
