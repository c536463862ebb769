{{- /* These are the refusals that values.schema.json cannot express, because they compare values or need `lookup`. */}}
{{- $fullname := include "ringlane.fullname" . }}

{{- if .Values.autoscaling.enabled }}
{{- if gt (int .Values.autoscaling.minReplicas) (int .Values.autoscaling.maxReplicas) }}
{{- fail "autoscaling.minReplicas must not exceed autoscaling.maxReplicas" }}
{{- end }}
{{- if ge (int (include "ringlane.gracePeriod" .)) 1800 }}
{{- fail "with autoscaling.enabled, settings.shutdown-timeout and persistence.saveSeconds must add up to less than 1800, which is the longest time that Kubernetes waits between the removal of two pods" }}
{{- end }}
{{- end }}

{{- range include "ringlane.env" . | fromYamlArray }}
{{- $name := .name }}
{{- range $.Values.extraEnv }}
{{- if eq .name $name }}
{{- fail (printf "extraEnv must not hold %s, which the chart sets; use `settings` or the chart's value for it" $name) }}
{{- end }}
{{- end }}
{{- end }}

{{- if and .Values.backup.schedule .Values.selectorLabels }}
{{- $labels := include "ringlane.backupLabels" . | fromYaml }}
{{- if deepEqual $labels (merge (deepCopy .Values.selectorLabels) $labels) }}
{{- fail "selectorLabels must have a label that the pods of backup.schedule lack, or the Service would select those too" }}
{{- end }}
{{- end }}

{{- $statefulSet := lookup "apps/v1" "StatefulSet" .Release.Namespace $fullname }}
{{- if not (include "ringlane.isCluster" .) }}
{{- if $statefulSet }}
{{- range (first $statefulSet.spec.template.spec.containers).env }}
{{- if eq .name "RINGLANE_JOIN" }}
{{- fail (printf "replicas is 1, but %s is a cluster, and a standalone server would start without its keys. Keep 3 or more replicas, or install another release and import a backup" $fullname) }}
{{- end }}
{{- end }}
{{- else if lookup "v1" "PersistentVolumeClaim" .Release.Namespace (printf "node-%s-1" $fullname) }}
{{- fail (printf "replicas is 1, but the claims node-%s-0, node-%s-1 and so on hold a cluster. Set replicas to its number of nodes to resume it, or delete the claims" $fullname $fullname) }}
{{- end }}
{{- end }}

{{- $other := eq .Values.workload "Deployment" | ternary "StatefulSet" "Deployment" }}
{{- with lookup "apps/v1" $other .Release.Namespace $fullname }}
{{- if eq (dig "metadata" "labels" "app.kubernetes.io/name" "" .) (include "ringlane.name" $) }}
{{- fail (printf "workload is %s, but %s is a %s, whose volume the new pod would not use. Install another release and import a backup" $.Values.workload $fullname $other) }}
{{- end }}
{{- end }}
