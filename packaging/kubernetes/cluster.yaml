# This file runs a three-node cluster with three replicas of each shard. Set `image` to the name that the image has in
# your registry. docs/kubernetes.md says how to make the files for these Secrets.
#   kubectl create secret tls ringlane-tls --cert=tls.crt --key=tls.key
#   kubectl create secret generic ringlane-users --from-file=users.acl
#   kubectl create secret generic ringlane --from-literal=cluster-password="$(openssl rand -hex 24)"
#   kubectl apply -f packaging/kubernetes/cluster.yaml
# tests/packages/test_chart.py renders this file from the Helm chart and packaging/helm/manifests.
apiVersion: v1
kind: Service
metadata:
  name: "ringlane"
  labels:
    app.kubernetes.io/instance: ringlane
    app.kubernetes.io/name: ringlane
spec:
  selector:
    app: ringlane
  ports:
    - name: redis
      port: 6379
      targetPort: 6379
    - name: https
      port: 8379
---
# This headless Service gives each node a stable DNS name.
apiVersion: v1
kind: Service
metadata:
  name: ringlane-nodes
  labels:
    app.kubernetes.io/instance: ringlane
    app.kubernetes.io/name: ringlane
spec:
  clusterIP: None
  # Nodes become ready only after they have found each other, so their names must resolve before that.
  publishNotReadyAddresses: true
  selector:
    app: ringlane
  ports:
    - {name: redis, port: 6379}
    - {name: node, port: 16379}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: "ringlane"
  labels:
    app.kubernetes.io/instance: ringlane
    app.kubernetes.io/name: ringlane
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      app: ringlane
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: "ringlane"
  labels:
    app.kubernetes.io/instance: ringlane
    app.kubernetes.io/name: ringlane
spec:
  replicas: 3
  serviceName: ringlane-nodes
  # Start all pods at once, because the first node of a cluster is not ready until it has found the others.
  podManagementPolicy: Parallel
  selector:
    matchLabels:
      app: ringlane
  template:
    metadata:
      labels:
        app: ringlane
        app.kubernetes.io/instance: ringlane
        app.kubernetes.io/name: ringlane
    spec:
      # This is shutdown-timeout plus the time to finish writing to the disk.
      terminationGracePeriodSeconds: 240
      # Beside a Service named ringlane, Kubernetes would set RINGLANE_PORT to a URL.
      enableServiceLinks: false
      automountServiceAccountToken: false
      securityContext:
        fsGroup: 65532
        fsGroupChangePolicy: OnRootMismatch
        runAsNonRoot: true
        seccompProfile:
          type: RuntimeDefault
      topologySpreadConstraints:
        - labelSelector:
            matchLabels:
              app: ringlane
          maxSkew: 1
          topologyKey: topology.kubernetes.io/zone
          whenUnsatisfiable: ScheduleAnyway
        - labelSelector:
            matchLabels:
              app: ringlane
          maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: ScheduleAnyway
      volumes:
        - name: tls
          secret: {secretName: "ringlane-tls"}
        - name: users
          secret:
            secretName: "ringlane-users"
            items: [{key: users.acl, path: users.acl}]
      containers:
        - name: ringlane
          image: "ringlane:latest"
          env:
            # Without this, a pod starts a lane for every CPU of its host. Kubernetes rounds the request up.
            - name: RINGLANE_LANES
              valueFrom:
                resourceFieldRef:
                  divisor: "1"
                  resource: requests.cpu
            # Kubernetes copies this label from the pod's host since version 1.35. Without it, the node has no zone.
            - name: RINGLANE_AVAILABILITY_ZONE
              valueFrom:
                fieldRef:
                  fieldPath: metadata.labels['topology.kubernetes.io/zone']
            - name: POD_NAME
              valueFrom:
                fieldRef: {fieldPath: metadata.name}
            - name: POD_NAMESPACE
              valueFrom:
                fieldRef: {fieldPath: metadata.namespace}
            # The address of a pod changes when it restarts; its name does not.
            - name: RINGLANE_ANNOUNCE_HOST
              value: $(POD_NAME).ringlane-nodes.$(POD_NAMESPACE).svc
            # Further pods join through these three, so scaling restarts nothing. The name of the headless Service would not do,
            # because it may resolve to only some of the pods while they start.
            - name: RINGLANE_JOIN
              value: ringlane-0.ringlane-nodes,ringlane-1.ringlane-nodes,ringlane-2.ringlane-nodes
            # Choose `single` if your programs expect one Redis server, with transactions and scripts over any keys.
            # Choose `spread` if the data or the load must grow beyond one node.
            - name: RINGLANE_LAYOUT
              value: spread
            # If the first pod was a standalone server, a new cluster keeps its keys. No other pod has files to adopt.
            - name: RINGLANE_ADOPT_KEYS
              value: "yes"
            # A stopping node waits until other nodes have all of its data, so the next pod can be restarted safely.
            - name: RINGLANE_SHUTDOWN_TIMEOUT
              value: "120"
            # The nodes authenticate each other with this password. It allows everything, so give it to no client.
            - name: RINGLANE_CLUSTER_PASSWORD
              valueFrom:
                secretKeyRef: {name: "ringlane", key: cluster-password}
            # After you change this Secret, wait until the pod has the new file, and run ACL LOAD.
            - name: RINGLANE_ACLFILE
              value: /etc/ringlane/users/users.acl
            # The journal keeps the data when all pods stop.
            - name: RINGLANE_APPENDONLY
              value: "yes"
            # Clients connect only by TLS and HTTPS.
            - {name: RINGLANE_PORT, value: "0"}
            - {name: RINGLANE_TLS_PORT, value: "6379"}
            - {name: RINGLANE_HTTP_TLS, value: "yes"}
            - {name: RINGLANE_TLS_CERT_FILE, value: /etc/ringlane/tls/tls.crt}
            - {name: RINGLANE_TLS_KEY_FILE, value: /etc/ringlane/tls/tls.key}
            - name: RINGLANE_TLS_AUTH_CLIENTS
              value: "no"
            # A renewed certificate in the Secret takes effect without a restart.
            - name: RINGLANE_TLS_AUTO_RELOAD_INTERVAL
              value: "60"
          ports:
            - {name: redis, containerPort: 6379}
            - {name: https, containerPort: 8379}
            - {name: node, containerPort: 16379}
          # This probe passes while the data is loading, so a long start needs no startup probe.
          livenessProbe:
            exec: {command: [ringlane, ping]}
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            # With --ready, one shard without a primary would take all pods out of the Service.
            exec: {command: [ringlane, ping, --serving]}
            periodSeconds: 5
            timeoutSeconds: 5
            # This keeps the surviving pods in the Service during a failover.
            failureThreshold: 3
          # maxmemory defaults to 80% of the memory limit.
          resources:
            limits:
              memory: 1Gi
            requests:
              cpu: "1"
              memory: 1Gi
          volumeMounts:
            - {name: node, mountPath: /data}
            - {name: tls, mountPath: /etc/ringlane/tls, readOnly: true}
            - {name: users, mountPath: /etc/ringlane/users, readOnly: true}
          securityContext:
            allowPrivilegeEscalation: false
            capabilities:
              drop:
              - ALL
            readOnlyRootFilesystem: true
  # This volume holds the node's identity, Raft log and journal. docs/persistence.md explains how to size it.
  volumeClaimTemplates:
    - metadata:
        name: node
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 5Gi}
