# These are all values of the chart, with their defaults. docs/kubernetes.md has the procedures.

# 1 runs a standalone server, and 3 or more run a cluster with failover.
replicas: 1
# The layout of a new cluster. With `single`, any Redis program runs unchanged. With `spread`, more nodes add capacity.
layout: single

# The image of the server.
image:
  # The registry, unless the repository includes it.
  registry: ""
  # The repository to which you have pushed the image. It is required.
  repository: ""
  # The tag, which is the chart's appVersion by default.
  tag: ""
  # A digest, such as sha256:0123..., which takes the place of the tag.
  digest: ""
  # When the kubelet pulls the image. If it is empty, Kubernetes decides by the tag.
  pullPolicy: ""
# The Secrets with which images are pulled, each as a name or as {name: NAME}.
imagePullSecrets: []

# Values that a parent chart shares with all its dependencies.
global:
  # This replaces image.registry.
  imageRegistry: ""
  # These are added to imagePullSecrets.
  imagePullSecrets: []

# The server starts one lane for each requested CPU, rounded up, and maxmemory is 80% of the memory limit. Kubernetes
# requests as much memory as the limit unless you give a request.
resources:
  requests:
    cpu: 1
  limits:
    memory: 1Gi

# The passwords and users. Without existingSecret, the chart generates the passwords once.
auth:
  # A Secret with the keys `password`, for clients, and `cluster-password`, for the nodes of a cluster. Argo CD and
  # `helm template` need it, because they would generate new passwords each time.
  existingSecret: ""
  # A Secret with the key `users.acl`, whose users replace `password`. It may be the same Secret as existingSecret.
  usersSecret: ""

# With a certificate, the server accepts only TLS and HTTPS. The nodes encrypt their own traffic in any case.
tls:
  # A Secret with the keys `tls.crt` and `tls.key`.
  existingSecret: ""
  # The issuer from which cert-manager gets a certificate instead, such as {kind: ClusterIssuer, name: internal}.
  issuerRef: {}
  # Further names for the certificate from cert-manager.
  dnsNames: []
  # The key in that Secret with which backups and Prometheus verify the server. By default they trust only its own
  # certificate, which fails for a minute or two after a renewal. Give `ca.crt` if the Secret has it.
  caKey: tls.crt

# What the server writes to its volume.
persistence:
  # `none`, `snapshots` or `journal`. A cluster loads no snapshots, so it refuses that mode.
  mode: none
  # Whether the server has a persistent volume. A cluster needs one, and so does a server that may become a cluster.
  volume: true
  # The size of each volume. An upgrade cannot change it; docs/kubernetes.md says how to grow a volume.
  size: 5Gi
  # The storage class. If it is empty, the default class is used.
  storageClass: ""
  # The seconds that a stopping pod gets to write to its disk. A cluster node also gets the setting shutdown-timeout.
  saveSeconds: 120

# Cold values move to an ephemeral volume instead of being evicted.
cold:
  # The space for the cold values of each pod, in Mi, Gi or Ti. If it is empty, there are no cold values.
  size: ""
  # The storage class of the volume that the chart claims, which is a tenth larger than `size`.
  storageClass: ""
  # A volume to use instead of that claim, such as {emptyDir: {}}. It must be on a disk with direct I/O.
  volume: {}

# Any settings, classes and origins of docs/settings.md, which become a TOML file in a ConfigMap. For example:
#   maxmemory-policy: noeviction
#   class:
#     session: {prefix: "session:", ttl: 30m}
# These replace a choice of the chart: availability-zone (the pod's zone), bind and http-bind (all addresses),
# cluster-close-when-down (yes in the layout `single`), lanes (the CPU request), save (3600 1 300 100 60 10000 with
# snapshots), shutdown-timeout (120), tls-auth-clients (no) and tls-auto-reload-interval (60).
settings: {}
# A Secret whose key `ringlane.toml` is the settings file instead, for origins with passwords. The chart's choices
# override that file, so `settings` may still hold those above. Restart the pods after you change the Secret.
settingsSecret: ""

# Sentinel clients find the primary under the name `mymaster`.
sentinel:
  # Whether the Sentinel port, 26379, and the role port, 6380, are open.
  enabled: false

# The port for memcached clients. They must log in like all others; docs/kubernetes.md says what to do if they cannot.
memcached:
  # Whether port 11211 is open. With a certificate, it accepts only TLS.
  enabled: false

# Objects for the Prometheus Operator.
metrics:
  # Whether a PodMonitor scrapes each pod.
  podMonitor: false
  # Whether a PrometheusRule holds the alerts. They cover all Ringlane servers, so one release is enough.
  rules: false
  # The labels by which your Prometheus selects these two objects.
  labels: {}
  # The time between scrapes, such as 30s. If it is empty, Prometheus decides.
  interval: ""
  # With auth.usersSecret, the password of a user with +info, as {name: SECRET, key: KEY}. It needs 32 bytes or more.
  passwordFrom: {}

# An autoscaler follows the gauge ringlane_cluster_nodes_wanted, in the layout `spread`.
autoscaling:
  # Whether the autoscaler takes the place of `replicas`. The volume of a pod that it removes is deleted.
  enabled: false
  # The fewest nodes, which must be at least 3.
  minReplicas: 3
  # The most nodes.
  maxReplicas: 24

# A NetworkPolicy lets only the pods of this release reach the node port.
networkPolicy:
  # Whether the policy is created.
  enabled: true
  # The sources that may reach the other ports, as in the `from` of a policy. Include Prometheus. If the list is empty,
  # all sources may.
  clients: []

# Container runtimes forbid io_uring by default, and the server then uses epoll.
ioUring:
  # The path of files/seccomp-io-uring.json on each host, relative to the kubelet's seccomp directory.
  seccompProfile: ""

# A CronJob makes a verified backup in a new directory under /backup, and then runs your container to upload it.
backup:
  # When to make a backup, in the syntax of cron. If it is empty, there is no CronJob.
  schedule: ""
  # The container that uploads the backup, with at least its `image`. BACKUP_DIR names the new directory.
  upload: {}
  # The volume at /backup, which must have room for a snapshot of all keys. It is an emptyDir by default.
  volume: {}
  # With auth.usersSecret, the user that makes the backup.
  user: ""
  # The password of that user, as {name: SECRET, key: KEY}.
  passwordFrom: {}
  # The resources of the container that makes the backup.
  resources: {}
  # The service account of the job, for an upload that is authorised by the pod's identity.
  serviceAccountName: ""
  # Further volumes, which `upload` can mount.
  extraVolumes: []

# The Service to which clients connect.
service:
  # ClusterIP, NodePort or LoadBalancer.
  type: ClusterIP
  # The port that leads to the main port.
  port: 6379
  # The node port for it, or 0 to let Kubernetes choose.
  nodePort: 0
  # A fixed address for the Service.
  clusterIP: ""
  # The application protocol of the main port.
  appProtocol: ""
  # The class of the load balancer.
  loadBalancerClass: ""
  # The address ranges that the load balancer admits.
  loadBalancerSourceRanges: []
  # The annotations of the Service.
  annotations: {}
# The domain that ends the names which the nodes announce. If it is empty, those names end in `.svc`.
clusterDomain: cluster.local

# This replaces the chart's name in the names and labels of objects.
nameOverride: ""
# This replaces the name of the objects, which is RELEASE-ringlane by default.
fullnameOverride: ""
# Labels that replace the chart's selector, to match objects that exist already. An upgrade cannot change them.
selectorLabels: {}
# `Deployment` runs a standalone server as packaging/kubernetes/single.yaml does. It cannot become a cluster.
workload: StatefulSet

# Labels for all objects.
commonLabels: {}
# Annotations for the StatefulSet or Deployment.
workloadAnnotations: {}
# Labels for the server's pods.
podLabels: {}
# Annotations for the server's pods.
podAnnotations: {}

# The security context of all pods. On OpenShift, set runAsUser, runAsGroup and fsGroup to null.
podSecurityContext:
  runAsNonRoot: true
  runAsUser: 65532
  runAsGroup: 65532
  fsGroup: 65532
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile:
    type: RuntimeDefault
# The security context of all containers.
securityContext:
  readOnlyRootFilesystem: true
  allowPrivilegeEscalation: false
  capabilities:
    drop: [ALL]
# The service account of the server's pods. They need no rights, and get no token.
serviceAccountName: ""

# The labels that the hosts of all pods must have.
nodeSelector: {}
# The tolerations of all pods.
tolerations: []
# The affinity of the server's pods.
affinity: {}
# The priority class of the server's pods.
priorityClassName: ""
# How the nodes of a cluster are spread. The chart adds the labelSelector. If all your hosts have zones, DoNotSchedule
# guarantees that new pods keep the zones even.
topologySpreadConstraints:
  - maxSkew: 1
    topologyKey: topology.kubernetes.io/zone
    whenUnsatisfiable: ScheduleAnyway
  - maxSkew: 1
    topologyKey: kubernetes.io/hostname
    whenUnsatisfiable: ScheduleAnyway

# Further variables of the server, as in a container's `env`.
extraEnv: []
# Further volumes of the server's pods.
extraVolumes: []
# Where the server mounts them.
extraVolumeMounts: []
