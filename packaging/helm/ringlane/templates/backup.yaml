{{- if .Values.backup.schedule }}
{{- $backup := .Values.backup }}
{{- $fullname := include "ringlane.fullname" . }}
{{- $tlsSecret := include "ringlane.tlsSecret" . }}
{{- $presentsCertificate := include "ringlane.wantsClientCertificate" . }}
{{- $context := include "ringlane.withoutNulls" .Values.securityContext | fromYaml }}
{{- /* The pod's name holds the scheduled time, and gives each attempt a directory of its own. */}}
{{- $env := list
  (dict "name" "POD_NAME" "valueFrom" (dict "fieldRef" (dict "fieldPath" "metadata.name")))
  (dict "name" "BACKUP_DIR" "value" "/backup/$(POD_NAME)") }}
{{- $mount := dict "name" "backup" "mountPath" "/backup" }}
{{- $upload := deepCopy ($backup.upload | default dict) }}
{{- $_ := set $upload "name" "upload" }}
{{- $_ = set $upload "env" (concat $env ($upload.env | default list)) }}
{{- $_ = set $upload "volumeMounts" (prepend ($upload.volumeMounts | default list) $mount) }}
{{- $_ = set $upload "securityContext" (mergeOverwrite (deepCopy $context) ($upload.securityContext | default dict)) -}}
apiVersion: batch/v1
kind: CronJob
metadata:
  name: {{ $fullname }}-backup
  labels:
    {{- include "ringlane.labels" . | nindent 4 }}
spec:
  schedule: {{ quote $backup.schedule }}
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      backoffLimit: 4
      template:
        metadata:
          labels:
            {{- include "ringlane.backupLabels" . | nindent 12 }}
        spec:
          restartPolicy: Never
          {{- include "ringlane.podCommon" . | nindent 10 }}
          {{- with $backup.serviceAccountName }}
          serviceAccountName: {{ quote . }}
          {{- end }}
          volumes:
            - name: backup
              {{- $backup.volume | default (dict "emptyDir" dict) | toYaml | nindent 14 }}
            {{- with $tlsSecret }}
            - name: tls
              secret:
                secretName: {{ quote . }}
                {{- if not $presentsCertificate }}
                items: [{key: {{ quote $.Values.tls.caKey }}, path: {{ quote $.Values.tls.caKey }}}]
                {{- end }}
            {{- end }}
            {{- with $backup.extraVolumes }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
          # The upload starts only if the backup is complete and verified.
          initContainers:
            - name: backup
              {{- include "ringlane.containerImage" . | nindent 14 }}
              args:
                - backup
                - --from={{ include "ringlane.url" . }}{{ $fullname }}:{{ int .Values.service.port }}
                - --to=$(BACKUP_DIR)
                {{- with $backup.user }}
                - {{ print "--user=" . | quote }}
                {{- end }}
                {{- if $tlsSecret }}
                - --cacert=/etc/ringlane/tls/{{ .Values.tls.caKey }}
                {{- if $presentsCertificate }}
                - --cert=/etc/ringlane/tls/tls.crt
                - --key=/etc/ringlane/tls/tls.key
                {{- end }}
                {{- end }}
              env:
                {{- toYaml $env | nindent 16 }}
                - name: REDISCLI_AUTH
                  valueFrom:
                    secretKeyRef:
                      {{- $backup.passwordFrom | default (dict "name" (include "ringlane.passwordSecret" .) "key" "password") | toYaml | nindent 22 }}
              {{- with $backup.resources }}
              resources:
                {{- toYaml . | nindent 16 }}
              {{- end }}
              volumeMounts:
                - {{ toJson $mount }}
                {{- if $tlsSecret }}
                - {name: tls, mountPath: /etc/ringlane/tls, readOnly: true}
                {{- end }}
              securityContext:
                {{- toYaml $context | nindent 16 }}
          containers:
            {{- list $upload | toYaml | nindent 12 }}
{{- end }}
