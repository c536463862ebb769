# This file scales the cluster of cluster.yaml to the gauge ringlane_cluster_nodes_wanted. The gauge must be available
# as an external metric; docs/kubernetes.md has the rule for prometheus-adapter. The first command makes Kubernetes delete
# the volume of a pod that it scales away, whose data has moved to the other pods by then.
#   kubectl patch statefulset ringlane -p '{"spec": {"persistentVolumeClaimRetentionPolicy": {"whenScaled": "Delete"}}}'
#   kubectl apply -f packaging/kubernetes/autoscaler.yaml
# Applying cluster.yaml again resets the number of pods, so first set its `replicas` to the current number.
layout: spread
autoscaling: {enabled: true}
