{{/* What the values mean for the server: its variables, its settings file and its time to stop. */}}

{{/* It is empty for a standalone server. */}}
{{- define "ringlane.isCluster" -}}
{{ if or (gt (int .Values.replicas) 1) .Values.autoscaling.enabled }}true{{ end }}
{{- end }}

{{/* It is empty unless clients must present a certificate. */}}
{{- define "ringlane.wantsClientCertificate" -}}
{{ if eq (include "ringlane.word" (get (.Values.settings | default dict) "tls-auth-clients")) "yes" }}true{{ end }}
{{- end }}

{{- define "ringlane.shutdownTimeout" -}}
{{ dig "shutdown-timeout" 120 (.Values.settings | default dict) | int }}
{{- end }}

{{- define "ringlane.gracePeriod" -}}
{{ add .Values.persistence.saveSeconds (empty (include "ringlane.isCluster" .) | ternary 0 (include "ringlane.shutdownTimeout" .)) }}
{{- end }}

{{- define "ringlane.coldMebibytes" -}}
{{- $size := .Values.cold.size }}
{{- mul (regexFind "^[0-9]+" $size) (get (dict "Mi" 1 "Gi" 1024 "Ti" 1048576) (regexFind "..$" $size)) }}
{{- end }}

{{/* The bytes of a size such as 1Gi or 512mb. It is 0 for anything else, such as a percentage. */}}
{{- define "ringlane.bytes" -}}
{{- $size := include "ringlane.word" . | lower }}
{{- $units := dict "" 1 "k" 1e3 "m" 1e6 "g" 1e9 "ki" 1024 "kb" 1024 "mi" 1048576 "mb" 1048576 "gi" 1073741824 "gb" 1073741824 }}
{{- $number := regexFind "^[0-9.]*" $size }}
{{- mulf $number (get $units (trimPrefix $number $size)) }}
{{- end }}

{{/*
A value as the server reads it. YAML has made booleans of yes and no. Helm holds numbers as floating-point values and
would print a million as 1e+06, which toJson does not.
*/}}
{{- define "ringlane.word" -}}
{{- if kindIs "bool" . }}
{{- ternary "yes" "no" . }}
{{- else if kindIs "string" . }}
{{- . }}
{{- else if kindIs "slice" . }}
{{- range $index, $item := . }}{{ if $index }} {{ end }}{{ include "ringlane.word" $item }}{{ end }}
{{- else }}
{{- toJson . }}
{{- end }}
{{- end }}

{{- define "ringlane.tomlKey" -}}
{{ regexMatch "^[-A-Za-z0-9_]+$" . | ternary . (toRawJson .) }}
{{- end }}

{{- define "ringlane.tomlValue" -}}
{{- if kindIs "map" . }}
{{- print "{ " (include "ringlane.tomlPairs" . | trim | replace "\n" ", ") " }" }}
{{- else if kindIs "slice" . -}}
[{{ range $index, $item := . }}{{ if $index }}, {{ end }}{{ include "ringlane.tomlValue" $item }}{{ end }}]
{{- else if kindIs "bool" . }}
{{- include "ringlane.word" . | quote }}
{{- else }}
{{- toRawJson . }}
{{- end }}
{{- end }}

{{- define "ringlane.tomlPairs" -}}
{{- range $key, $value := . }}
{{- if not (kindIs "invalid" $value) }}
{{ include "ringlane.tomlKey" $key }} = {{ include "ringlane.tomlValue" $value }}
{{- end }}
{{- end }}
{{- end }}

{{/* The settings file, which is empty if the chart renders none. Its tables must follow all other settings. */}}
{{- define "ringlane.toml" -}}
{{- if not .Values.settingsSecret }}
{{- include "ringlane.tomlPairs" (omit (.Values.settings | default dict) "class" "origin" "regions" "user") }}
{{- with (.Values.settings).user }}

[user]
{{- include "ringlane.tomlPairs" . }}
{{- end }}
{{- range $kind, $tables := pick (.Values.settings | default dict) "class" "origin" "regions" }}
{{- range $name, $table := $tables }}
{{- if $table }}

[{{ $kind }}.{{ include "ringlane.tomlKey" $name }}]
{{- include "ringlane.tomlPairs" $table }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}

{{/* The variable for a choice of the chart that `settings` may replace. It takes the context, a name and the choice. */}}
{{- define "ringlane.choice" -}}
{{- $name := index . 1 }}
{{- $value := dig $name nil ((first .).Values.settings | default dict) }}
{{- $value = kindIs "invalid" $value | ternary (last .) $value -}}
- name: RINGLANE_{{ $name | upper | replace "-" "_" }}
{{- if kindIs "map" $value }}
  valueFrom:
    {{- toYaml $value | nindent 4 }}
{{- else }}
  value: {{ include "ringlane.word" $value | quote }}
{{- end }}
{{- end }}

{{/* The chart's own settings are variables, so that they also apply beside a file from settingsSecret. */}}
{{- define "ringlane.env" -}}
{{- $fullname := include "ringlane.fullname" . }}
{{- $nodes := include "ringlane.headlessService" . -}}
# Without this, a pod starts a lane for every CPU of its host. Kubernetes rounds the request up.
{{ include "ringlane.choice" (list . "lanes" (dict "resourceFieldRef" (dict "resource" "requests.cpu" "divisor" "1"))) }}
# Kubernetes copies this label from the pod's host since version 1.35. Without it, the node has no zone.
{{ include "ringlane.choice" (list . "availability-zone" (dict "fieldRef" (dict "fieldPath" "metadata.labels['topology.kubernetes.io/zone']"))) }}
{{- if include "ringlane.isCluster" . }}
- name: POD_NAME
  valueFrom:
    fieldRef: {fieldPath: metadata.name}
- name: POD_NAMESPACE
  valueFrom:
    fieldRef: {fieldPath: metadata.namespace}
# The address of a pod changes when it restarts; its name does not.
- name: RINGLANE_ANNOUNCE_HOST
  value: $(POD_NAME).{{ $nodes }}.$(POD_NAMESPACE).{{ include "ringlane.domain" . }}
# Further pods join through these three, so scaling restarts nothing. The name of the headless Service would not do,
# because it may resolve to only some of the pods while they start.
- name: RINGLANE_JOIN
  value: {{ $fullname }}-0.{{ $nodes }},{{ $fullname }}-1.{{ $nodes }},{{ $fullname }}-2.{{ $nodes }}
# Choose `single` if your programs expect one Redis server, with transactions and scripts over any keys.
# Choose `spread` if the data or the load must grow beyond one node.
- name: RINGLANE_LAYOUT
  value: {{ .Values.layout }}
{{- if eq .Values.layout "single" }}
# Programs for one Redis server reconnect after a long outage, but may treat CLUSTERDOWN as fatal.
{{ include "ringlane.choice" (list . "cluster-close-when-down" "yes") }}
{{- end }}
# If the first pod was a standalone server, a new cluster keeps its keys. No other pod has files to adopt.
- name: RINGLANE_ADOPT_KEYS
  value: "yes"
# A stopping node waits until other nodes have all of its data, so the next pod can be restarted safely.
{{ include "ringlane.choice" (list . "shutdown-timeout" (include "ringlane.shutdownTimeout" .)) }}
# The nodes authenticate each other with this password. It allows everything, so give it to no client.
- name: RINGLANE_CLUSTER_PASSWORD
  valueFrom:
    secretKeyRef: {name: {{ include "ringlane.passwordSecret" . | quote }}, key: cluster-password}
{{- end }}
{{- if .Values.auth.usersSecret }}
# After you change this Secret, wait until the pod has the new file, and run ACL LOAD.
- name: RINGLANE_ACLFILE
  value: /etc/ringlane/users/users.acl
{{- else }}
- name: RINGLANE_REQUIREPASS
  valueFrom:
    secretKeyRef: {name: {{ include "ringlane.passwordSecret" . | quote }}, key: password}
{{- end }}
{{- if eq .Values.persistence.mode "journal" }}
# The journal keeps the data when all pods stop.
- name: RINGLANE_APPENDONLY
  value: "yes"
{{- end }}
{{- if or (eq .Values.persistence.mode "snapshots") (.Values.settings).save }}
# The server saves a snapshot periodically and at shutdown.
{{ include "ringlane.choice" (list . "save" "3600 1 300 100 60 10000") }}
{{- end }}
{{- if include "ringlane.tlsSecret" . }}
# Clients connect only by TLS and HTTPS.
- {name: RINGLANE_PORT, value: "0"}
- {name: RINGLANE_TLS_PORT, value: "6379"}
- {name: RINGLANE_HTTP_TLS, value: "yes"}
- {name: RINGLANE_TLS_CERT_FILE, value: /etc/ringlane/tls/tls.crt}
- {name: RINGLANE_TLS_KEY_FILE, value: /etc/ringlane/tls/tls.key}
{{ include "ringlane.choice" (list . "tls-auth-clients" "no") }}
# A renewed certificate in the Secret takes effect without a restart.
{{ include "ringlane.choice" (list . "tls-auto-reload-interval" 60) }}
{{- end }}
{{- if .Values.sentinel.enabled }}
- {name: RINGLANE_SENTINEL_PORT, value: "26379"}
- {name: RINGLANE_ROLE_PORT, value: "6380"}
{{- end }}
{{- if (.Values.memcached).enabled }}
- {name: RINGLANE_MEMCACHED_{{ if include "ringlane.tlsSecret" . }}TLS_{{ end }}PORT, value: "11211"}
{{- end }}
{{- if .Values.cold.size }}
- {name: RINGLANE_COLD_SIZE, value: {{ include "ringlane.coldMebibytes" . }}mb}
- {name: RINGLANE_COLD_DIR, value: /cold}
{{- end }}
{{- if or .Values.settingsSecret (include "ringlane.toml" .) }}
# This file replaces that of the image, which has the three settings below.
- {name: RINGLANE_CONFIG, value: /etc/ringlane/settings.toml}
- {name: RINGLANE_DIR, value: /data}
{{ include "ringlane.choice" (list . "bind" "* -::*") }}
{{ include "ringlane.choice" (list . "http-bind" "* -::*") }}
{{- end }}
{{- end }}
