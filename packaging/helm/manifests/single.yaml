# This file runs a single server, which keeps a snapshot in a volume. Set `image` to the name that the image has in your
# registry. docs/kubernetes.md says how to make the files for these Secrets.
#   kubectl create secret tls ringlane-tls --cert=tls.crt --key=tls.key
#   kubectl create secret generic ringlane-users --from-file=users.acl
#   kubectl apply -f packaging/kubernetes/single.yaml
workload: Deployment
persistence: {mode: snapshots}
