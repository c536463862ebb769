{{/* The names and labels of objects, and the addresses that follow from them. */}}

{{/* Under an alias, .Chart.Name is the alias, which may have capitals and underscores. */}}
{{- define "ringlane.name" -}}
{{ .Values.nameOverride | default .Chart.Name | lower | replace "_" "-" | trunc 63 | trimSuffix "-" }}
{{- end }}

{{/*
The name of the objects. A pod's revision label and a job's name add 11 characters to that of their owner and may have
63, so 45 are left beside the suffix "-backup". A name that must be changed to fit ends in a hash, which keeps it unique.
*/}}
{{- define "ringlane.fullname" -}}
{{- $name := include "ringlane.name" . }}
{{- $full := .Values.fullnameOverride | default (eq .Release.Name $name | ternary $name (print .Release.Name "-" $name)) }}
{{- if regexMatch "^[a-z][-a-z0-9]{0,44}$" $full }}
{{- $full }}
{{- else }}
{{- $valid := regexReplaceAll "^([0-9])" (replace "." "-" $full) "r${1}" }}
{{- $valid | trunc 36 | trimSuffix "-" }}-{{ sha256sum $full | trunc 8 }}
{{- end }}
{{- end }}

{{- define "ringlane.headlessService" -}}
{{ include "ringlane.fullname" . }}-nodes
{{- end }}

{{/* What follows the namespace in a DNS name. */}}
{{- define "ringlane.domain" -}}
svc{{ with .Values.clusterDomain }}.{{ . }}{{ end }}
{{- end }}

{{- define "ringlane.passwordSecret" -}}
{{ .Values.auth.existingSecret | default (print (include "ringlane.fullname" .) "-auth") }}
{{- end }}

{{/* It is empty without TLS. */}}
{{- define "ringlane.tlsSecret" -}}
{{ if .Values.tls.issuerRef }}{{ include "ringlane.fullname" . }}-tls{{ else }}{{ .Values.tls.existingSecret }}{{ end }}
{{- end }}

{{/* The name of the HTTP port, which is also its scheme. */}}
{{- define "ringlane.http" -}}
http{{ if include "ringlane.tlsSecret" . }}s{{ end }}
{{- end }}

{{- define "ringlane.url" -}}
redis{{ if include "ringlane.tlsSecret" . }}s{{ end }}://
{{- end }}

{{- define "ringlane.image" -}}
{{- $image := .Values.image }}
{{- with (.Values.global).imageRegistry | default $image.registry }}{{ . }}/{{ end }}
{{- required "image.repository is required: push the image to your registry and give its name" $image.repository }}
{{- with $image.digest }}@{{ . }}{{ else }}:{{ $image.tag | default .Chart.AppVersion | toJson | trimAll "\"" }}{{ end }}
{{- end }}

{{- define "ringlane.releaseLabels" -}}
app.kubernetes.io/name: {{ include "ringlane.name" . | quote }}
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end }}

{{/* A selector cannot change, so it holds no version. */}}
{{- define "ringlane.selector" -}}
{{- with .Values.selectorLabels }}
{{- toYaml . }}
{{- else }}
{{- include "ringlane.releaseLabels" . }}
app.kubernetes.io/component: server
{{- end }}
{{- end }}

{{- define "ringlane.backupSelector" -}}
{{ include "ringlane.releaseLabels" . }}
app.kubernetes.io/component: backup
{{- end }}

{{- define "ringlane.backupLabels" -}}
{{ merge (include "ringlane.backupSelector" . | fromYaml) (.Values.commonLabels | default dict) | toYaml }}
{{- end }}

{{- define "ringlane.labels" -}}
{{- $labels := include "ringlane.releaseLabels" . | fromYaml }}
{{- $_ := set $labels "app.kubernetes.io/managed-by" .Release.Service }}
{{- $_ = set $labels "app.kubernetes.io/version" .Chart.AppVersion }}
{{- $_ = set $labels "helm.sh/chart" (print "ringlane-" .Chart.Version | replace "+" "_") }}
{{- merge $labels (.Values.commonLabels | default dict) | toYaml }}
{{- end }}
