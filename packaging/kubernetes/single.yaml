# This file runs a single server, which keeps a snapshot in a volume. Set `image` to the name that the image of
# docs/install.md has in your registry.
#   kubectl create secret generic ringlane --from-literal=password="$PASSWORD"
#   kubectl apply -f packaging/kubernetes/single.yaml
apiVersion: v1
kind: Service
metadata:
  name: ringlane
spec:
  selector: {app: ringlane}
  ports:
    - {name: redis, port: 6379}
    - {name: http, port: 8379}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: ringlane
spec:
  accessModes: [ReadWriteOnce]
  resources:
    # docs/persistence.md explains how to size the volume.
    requests: {storage: 5Gi}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: ringlane
spec:
  replicas: 1
  # Never run two pods at once, because each would hold only some of the keys.
  strategy: {type: Recreate}
  selector:
    matchLabels: {app: ringlane}
  template:
    metadata:
      labels: {app: ringlane}
    spec:
      # The server saves before it exits.
      terminationGracePeriodSeconds: 120
      enableServiceLinks: false
      automountServiceAccountToken: false
      securityContext:
        runAsNonRoot: true
        fsGroup: 65532
        seccompProfile: {type: RuntimeDefault}
      volumes:
        - name: data
          persistentVolumeClaim: {claimName: ringlane}
      containers:
        - name: ringlane
          image: ringlane
          env:
            # Save a snapshot periodically and at shutdown. RINGLANE_APPENDONLY also keeps the writes in between.
            - name: RINGLANE_SAVE
              value: "3600 1 300 100 60 10000"
            - name: RINGLANE_REQUIREPASS
              valueFrom:
                secretKeyRef: {name: ringlane, key: password}
          ports:
            - {name: redis, containerPort: 6379}
            - {name: http, containerPort: 8379}
          # This probe passes while the data is loading, so a long start needs no startup probe.
          livenessProbe:
            exec: {command: [ringlane, ping]}
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            exec: {command: [ringlane, ping, --ready]}
            periodSeconds: 5
            timeoutSeconds: 5
          resources:
            requests: {cpu: "1", memory: 1Gi}
            # maxmemory defaults to 80% of this limit.
            limits: {memory: 1Gi}
          volumeMounts:
            - {name: data, mountPath: /data}
          securityContext:
            readOnlyRootFilesystem: true
            allowPrivilegeEscalation: false
            capabilities: {drop: [ALL]}
