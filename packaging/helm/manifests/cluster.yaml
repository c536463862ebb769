# This file runs a three-node cluster with three replicas of each shard. Set `image` to the name that the image has in
# your registry. docs/kubernetes.md says how to make the files for these Secrets.
#   kubectl create secret tls ringlane-tls --cert=tls.crt --key=tls.key
#   kubectl create secret generic ringlane-users --from-file=users.acl
#   kubectl create secret generic ringlane --from-literal=cluster-password="$(openssl rand -hex 24)"
#   kubectl apply -f packaging/kubernetes/cluster.yaml
replicas: 3
layout: spread
persistence: {mode: journal}
