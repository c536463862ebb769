{{/* The pod of a server, and the parts that the backup's pod shares with it. */}}

{{/* A map without its nulls, which Helm does not always remove from the values of a dependency. */}}
{{- define "ringlane.withoutNulls" -}}
{{- $kept := dict }}
{{- range $key, $value := . }}
{{- if not (kindIs "invalid" $value) }}{{ $_ := set $kept $key $value }}{{ end }}
{{- end }}
{{- toYaml $kept }}
{{- end }}

{{- define "ringlane.podCommon" -}}
# Beside a Service named ringlane, Kubernetes would set RINGLANE_PORT to a URL.
enableServiceLinks: false
automountServiceAccountToken: false
securityContext:
  {{- include "ringlane.withoutNulls" .Values.podSecurityContext | nindent 2 }}
{{- with concat (.Values.imagePullSecrets | default list) ((.Values.global).imagePullSecrets | default list) }}
{{- $names := list }}
{{- range . }}{{ $names = append $names (kindIs "string" . | ternary (dict "name" .) .) }}{{ end }}
imagePullSecrets:
  {{- uniq $names | toYaml | nindent 2 }}
{{- end }}
{{- with .Values.nodeSelector }}
nodeSelector:
  {{- toYaml . | nindent 2 }}
{{- end }}
{{- with .Values.tolerations }}
tolerations:
  {{- toYaml . | nindent 2 }}
{{- end }}
{{- end }}

{{- define "ringlane.containerImage" -}}
image: {{ include "ringlane.image" . | quote }}
{{- with .Values.image.pullPolicy }}
imagePullPolicy: {{ . }}
{{- end }}
{{- end }}

{{- define "ringlane.claim" -}}
accessModes: [ReadWriteOnce]
{{- with .storageClass }}
storageClassName: {{ quote . }}
{{- end }}
resources:
  requests: {storage: {{ .size }}}
{{- end }}

{{- define "ringlane.pod" -}}
{{- $isCluster := include "ringlane.isCluster" . }}
{{- $selector := include "ringlane.selector" . | fromYaml }}
{{- $stopDelay := 0 }}
{{- if and $isCluster (semverCompare ">=1.30.0-0" .Capabilities.KubeVersion.Version) }}{{ $stopDelay = 5 }}{{ end }}
{{- $toml := include "ringlane.toml" . }}
{{- $tlsSecret := include "ringlane.tlsSecret" . }}
{{- $data := eq .Values.workload "Deployment" | ternary "data" "node" }}
{{- $annotations := deepCopy (.Values.podAnnotations | default dict) }}
{{- with $toml }}{{ $_ := set $annotations "checksum/settings" (sha256sum .) }}{{ end -}}
metadata:
  labels:
    {{- merge (dict) $selector (include "ringlane.releaseLabels" . | fromYaml) (.Values.podLabels | default dict) (.Values.commonLabels | default dict) | toYaml | nindent 4 }}
  {{- with $annotations }}
  annotations:
    {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  {{- if $isCluster }}
  # This is shutdown-timeout plus the time to finish writing to the disk.
  {{- else }}
  # The server finishes writing to the disk before it exits.
  {{- end }}
  terminationGracePeriodSeconds: {{ include "ringlane.gracePeriod" . | add $stopDelay }}
  {{- include "ringlane.podCommon" . | nindent 2 }}
  {{- with .Values.serviceAccountName }}
  serviceAccountName: {{ quote . }}
  {{- end }}
  {{- with .Values.priorityClassName }}
  priorityClassName: {{ quote . }}
  {{- end }}
  {{- with .Values.affinity }}
  affinity:
    {{- toYaml . | nindent 4 }}
  {{- end }}
  {{- if and $isCluster .Values.topologySpreadConstraints }}
  topologySpreadConstraints:
    {{- range .Values.topologySpreadConstraints }}
    - {{ mergeOverwrite (dict "labelSelector" (.labelSelector | default (dict "matchLabels" $selector))) . | toYaml | indent 6 | trim }}
    {{- end }}
  {{- end }}
  {{- with include "ringlane.volumes" . }}
  volumes:
    {{- trim . | nindent 4 }}
  {{- end }}
  containers:
    - name: ringlane
      {{- include "ringlane.containerImage" . | nindent 6 }}
      env:
        {{- include "ringlane.env" . | nindent 8 }}
        {{- with .Values.extraEnv }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
      ports:
        - {name: redis, containerPort: 6379}
        - {name: {{ include "ringlane.http" . }}, containerPort: 8379}
        {{- if $isCluster }}
        - {name: node, containerPort: 16379}
        {{- end }}
        {{- if .Values.sentinel.enabled }}
        - {name: role, containerPort: 6380}
        - {name: sentinel, containerPort: 26379}
        {{- end }}
        {{- if (.Values.memcached).enabled }}
        - {name: memcached, containerPort: 11211}
        {{- end }}
      {{- with $stopDelay }}
      # The Service sends new connections to a deleted pod for a moment.
      lifecycle:
        preStop: {sleep: {seconds: {{ . }}}}
      {{- end }}
      # This probe passes while the data is loading, so a long start needs no startup probe.
      livenessProbe:
        exec: {command: [ringlane, ping]}
        periodSeconds: 10
        timeoutSeconds: 5
        failureThreshold: 6
      readinessProbe:
        {{- if and $isCluster (eq .Values.layout "spread") }}
        # With --ready, one shard without a primary would take all pods out of the Service.
        exec: {command: [ringlane, ping, --serving]}
        {{- else }}
        exec: {command: [ringlane, ping, --ready]}
        {{- end }}
        periodSeconds: 5
        timeoutSeconds: 5
        {{- if $isCluster }}
        # This keeps the surviving pods in the Service during a failover.
        {{- end }}
        failureThreshold: 3
      # maxmemory defaults to 80% of the memory limit.
      resources:
        {{- toYaml .Values.resources | nindent 8 }}
      volumeMounts:
        - {name: {{ $data }}, mountPath: /data}
        {{- if $tlsSecret }}
        - {name: tls, mountPath: /etc/ringlane/tls, readOnly: true}
        {{- end }}
        {{- if .Values.auth.usersSecret }}
        - {name: users, mountPath: /etc/ringlane/users, readOnly: true}
        {{- end }}
        {{- if or $toml .Values.settingsSecret }}
        # The probes read this file too. With subPath it stays as it was, so a mistake stops only the pod that restarts.
        - {name: settings, mountPath: /etc/ringlane/settings.toml, subPath: ringlane.toml, readOnly: true}
        {{- end }}
        {{- if .Values.cold.size }}
        - {name: cold, mountPath: /cold}
        {{- end }}
        {{- with .Values.extraVolumeMounts }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
      securityContext:
        {{- $context := deepCopy (.Values.securityContext | default dict) }}
        {{- with .Values.ioUring.seccompProfile }}
        {{- $_ := set $context "seccompProfile" (dict "type" "Localhost" "localhostProfile" .) }}
        {{- end }}
        {{- include "ringlane.withoutNulls" $context | nindent 8 }}
{{- end }}

{{- define "ringlane.volumes" -}}
{{- $fullname := include "ringlane.fullname" . }}
{{- if not .Values.persistence.volume }}
- name: {{ eq .Values.workload "Deployment" | ternary "data" "node" }}
  emptyDir: {}
{{- else if eq .Values.workload "Deployment" }}
- name: data
  persistentVolumeClaim: {claimName: {{ quote $fullname }}}
{{- end }}
{{- with include "ringlane.tlsSecret" . }}
- name: tls
  secret: {secretName: {{ quote . }}}
{{- end }}
{{- with .Values.auth.usersSecret }}
- name: users
  secret:
    secretName: {{ quote . }}
    items: [{key: users.acl, path: users.acl}]
{{- end }}
{{- if .Values.settingsSecret }}
- name: settings
  secret:
    secretName: {{ quote .Values.settingsSecret }}
    items: [{key: ringlane.toml, path: ringlane.toml}]
{{- else if include "ringlane.toml" . }}
- name: settings
  configMap: {name: {{ $fullname }}-settings}
{{- end }}
{{- if .Values.cold.size }}
- name: cold
  {{- if .Values.cold.volume }}
  {{- toYaml .Values.cold.volume | nindent 2 }}
  {{- else }}
  {{- /* The additional tenth is for the file system. */}}
  {{- $size := print (div (mul (include "ringlane.coldMebibytes" .) 11) 10) "Mi" }}
  ephemeral:
    volumeClaimTemplate:
      spec:
        {{- include "ringlane.claim" (dict "size" $size "storageClass" .Values.cold.storageClass) | nindent 8 }}
  {{- end }}
{{- end }}
{{- with .Values.extraVolumes }}
{{ toYaml . }}
{{- end }}
{{- end }}
