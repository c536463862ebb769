# This file runs a single server, which keeps a snapshot in a volume. Set `image` to the name that the image has in your
# registry. docs/kubernetes.md says how to make the files for these Secrets.
#   kubectl create secret tls ringlane-tls --cert=tls.crt --key=tls.key
#   kubectl create secret generic ringlane-users --from-file=users.acl
#   kubectl apply -f packaging/kubernetes/single.yaml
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
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: "ringlane"
  labels:
    app.kubernetes.io/instance: ringlane
    app.kubernetes.io/name: ringlane
  annotations:
    helm.sh/resource-policy: keep
spec:
  # docs/persistence.md explains how to size the volume.
  accessModes: [ReadWriteOnce]
  resources:
    requests: {storage: 5Gi}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: "ringlane"
  labels:
    app.kubernetes.io/instance: ringlane
    app.kubernetes.io/name: ringlane
spec:
  replicas: 1
  # Never run two pods at once, because each would hold only some of the keys.
  strategy: {type: Recreate}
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
      # The server finishes writing to the disk before it exits.
      terminationGracePeriodSeconds: 120
      # Beside a Service named ringlane, Kubernetes would set RINGLANE_PORT to a URL.
      enableServiceLinks: false
      automountServiceAccountToken: false
      securityContext:
        fsGroup: 65532
        fsGroupChangePolicy: OnRootMismatch
        runAsNonRoot: true
        seccompProfile:
          type: RuntimeDefault
      volumes:
        - name: data
          persistentVolumeClaim: {claimName: "ringlane"}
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
            # After you change this Secret, wait until the pod has the new file, and run ACL LOAD.
            - name: RINGLANE_ACLFILE
              value: /etc/ringlane/users/users.acl
            # The server saves a snapshot periodically and at shutdown.
            - name: RINGLANE_SAVE
              value: "3600 1 300 100 60 10000"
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
            failureThreshold: 3
          # maxmemory defaults to 80% of the memory limit.
          resources:
            limits:
              memory: 1Gi
            requests:
              cpu: "1"
              memory: 1Gi
          volumeMounts:
            - {name: data, mountPath: /data}
            - {name: tls, mountPath: /etc/ringlane/tls, readOnly: true}
            - {name: users, mountPath: /etc/ringlane/users, readOnly: true}
          securityContext:
            allowPrivilegeEscalation: false
            capabilities:
              drop:
              - ALL
            readOnlyRootFilesystem: true
