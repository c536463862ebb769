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

{{- range $name, $value := .Values.settings }}
{{- if contains "_" $name }}
{{- fail (printf "settings.%s must be written as settings.%s" $name (replace "_" "-" $name)) }}
{{- end }}
{{- if regexMatch "^[0-9.]+[KMGT]i$" (toString $value) }}
{{- fail (printf "settings.%s has a unit of Kubernetes; the server takes kb, mb or gb, which are powers of 1024 too" $name) }}
{{- end }}
{{- end }}

{{- if regexMatch "[:@][^/]*$" (.Values.image.repository | default "") }}
{{- fail "image.repository must not have a tag or a digest; give it as image.tag or image.digest" }}
{{- end }}

{{- $port := int .Values.service.port }}
{{- if or (eq $port 8379) (and .Values.sentinel.enabled (eq $port 26379)) }}
{{- fail "service.port must differ from the Service's other ports, which are 8379 for HTTP and 26379 for Sentinel" }}
{{- else if and (.Values.memcached).enabled (eq $port 11211) }}
{{- fail "service.port must differ from 11211, which memcached.enabled uses" }}
{{- end }}

{{- if regexMatch "[mbB]$" (toString ((.Values.resources).limits).memory) }}
{{- fail "resources.limits.memory needs a unit such as Mi or Gi; for Kubernetes, m is a thousandth of a byte and GB is no unit" }}
{{- end }}

{{- $maxmemory := include "ringlane.bytes" (.Values.settings).maxmemory | float64 }}
{{- $limit := include "ringlane.bytes" ((.Values.resources).limits).memory | float64 }}
{{- $takesAll := regexMatch "^(0+[a-zA-Z]*|100%)$" (toString (.Values.settings).maxmemory) }}
{{- if and $limit (or $takesAll (ge $maxmemory $limit)) }}
{{- fail "settings.maxmemory must be below resources.limits.memory, or the kernel kills a full cache. Without it, the server takes 80% of the limit" }}
{{- end }}

{{- if and .Values.backup.schedule .Values.selectorLabels }}
{{- $labels := include "ringlane.backupLabels" . | fromYaml }}
{{- if deepEqual $labels (merge (deepCopy .Values.selectorLabels) $labels) }}
{{- fail "selectorLabels must have a label that the pods of backup.schedule lack, or the Service would select those too" }}
{{- end }}
{{- end }}

{{- with .Values.auth.existingSecret }}
{{- $passwords := (lookup "v1" "Secret" $.Release.Namespace .).data | default dict }}
{{- range $key, $isUsed := dict "password" (not $.Values.auth.usersSecret) "cluster-password" (include "ringlane.isCluster" $) }}
{{- if and $isUsed (hasKey $passwords $key) (not (get $passwords $key)) }}
{{- fail (printf "the key %s of auth.existingSecret is empty, which the server takes to mean that it needs no password" $key) }}
{{- end }}
{{- end }}
{{- end }}

{{- $statefulSet := lookup "apps/v1" "StatefulSet" .Release.Namespace $fullname }}
{{- $running := list }}
{{- with $statefulSet | default (lookup "apps/v1" "Deployment" .Release.Namespace $fullname) }}
{{- range (first .spec.template.spec.containers).env }}{{ $running = append $running .name }}{{ end }}
{{- end }}

{{- if not (include "ringlane.isCluster" .) }}
{{- if has "RINGLANE_JOIN" $running }}
{{- fail (printf "replicas is 1, but %s is a cluster, and a standalone server would start without its keys. Keep 3 or more replicas, or install another release and import a backup" $fullname) }}
{{- else if and (not $statefulSet) (lookup "v1" "PersistentVolumeClaim" .Release.Namespace (printf "node-%s-1" $fullname)) }}
{{- fail (printf "replicas is 1, but the claims node-%s-0, node-%s-1 and so on hold a cluster. Set replicas to its number of nodes to resume it, or delete the claims" $fullname $fullname) }}
{{- end }}
{{- end }}

{{- if and (has "RINGLANE_APPENDONLY" $running) (not (has "RINGLANE_JOIN" $running)) }}
{{- if and (include "ringlane.isCluster" .) (ne .Values.persistence.mode "journal") }}
{{- fail (printf "%s keeps its keys in a journal, so the new cluster needs persistence.mode=journal to take them over" $fullname) }}
{{- else if and (eq .Values.persistence.mode "snapshots") (not (has "RINGLANE_SAVE" $running)) }}
{{- fail (printf "%s keeps its keys only in a journal, which the mode `snapshots` does not load. First upgrade with persistence.mode=journal and settings.save=\"3600 1\", so that it saves a snapshot when it stops" $fullname) }}
{{- end }}
{{- end }}

{{- $other := eq .Values.workload "Deployment" | ternary "StatefulSet" "Deployment" }}
{{- with lookup "apps/v1" $other .Release.Namespace $fullname }}
{{- if eq (dig "metadata" "labels" "app.kubernetes.io/name" "" .) (include "ringlane.name" $) }}
{{- fail (printf "workload is %s, but %s is a %s, whose volume the new pod would not use. Install another release and import a backup" $.Values.workload $fullname $other) }}
{{- end }}
{{- end }}
