{{- if .Values.autoscaling.enabled }}
{{- $fullname := include "ringlane.fullname" . | quote -}}
apiVersion: autoscaling/v2
kind: HorizontalPodAutoscaler
metadata:
  name: {{ $fullname }}
  labels:
    {{- include "ringlane.labels" . | nindent 4 }}
spec:
  scaleTargetRef: {apiVersion: apps/v1, kind: StatefulSet, name: {{ $fullname }}}
  # Fewer than three nodes cannot survive a failure.
  minReplicas: {{ int .Values.autoscaling.minReplicas }}
  maxReplicas: {{ int .Values.autoscaling.maxReplicas }}
  metrics:
    - type: External
      external:
        metric:
          name: ringlane_cluster_nodes_wanted
          selector:
            matchLabels: {app: {{ $fullname }}}
        # The gauge divided by the number of pods should be 1.
        target: {type: AverageValue, averageValue: "1"}
  behavior:
    scaleUp:
      # This outlasts one scale-window, so a single burst does not move shards.
      stabilizationWindowSeconds: 90
    scaleDown:
      stabilizationWindowSeconds: 600
      # The period must be longer than terminationGracePeriodSeconds, so that one pod hands over its data at a time.
      policies:
        - {type: Pods, value: 1, periodSeconds: {{ add (include "ringlane.gracePeriod" .) 60 | min 1800 }}}
{{- end }}
