# This file scales the cluster of cluster.yaml to the gauge ringlane_cluster_nodes_wanted. The gauge must be available
# as an external metric; docs/kubernetes.md has the rule for prometheus-adapter. The first command makes Kubernetes delete
# the volume of a pod that it scales away, whose data has moved to the other pods by then.
#   kubectl patch statefulset ringlane -p '{"spec": {"persistentVolumeClaimRetentionPolicy": {"whenScaled": "Delete"}}}'
#   kubectl apply -f packaging/kubernetes/autoscaler.yaml
# Applying cluster.yaml again resets the number of pods, so first set its `replicas` to the current number.
# tests/packages/test_chart.py renders this file from the Helm chart and packaging/helm/manifests.
apiVersion: autoscaling/v2
kind: HorizontalPodAutoscaler
metadata:
  name: "ringlane"
  labels:
    app.kubernetes.io/instance: ringlane
    app.kubernetes.io/name: ringlane
spec:
  scaleTargetRef: {apiVersion: apps/v1, kind: StatefulSet, name: "ringlane"}
  # Fewer than three nodes cannot survive a failure.
  minReplicas: 3
  maxReplicas: 24
  metrics:
    - type: External
      external:
        metric:
          name: ringlane_cluster_nodes_wanted
          selector:
            matchLabels: {app: "ringlane"}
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
        - {type: Pods, value: 1, periodSeconds: 300}
