# This file runs a single server, which keeps a snapshot in a volume. Set `image` to the name that the image of
# docs/install.md has in your registry. That page also says how to make the files for these secrets.
#   kubectl create secret tls ringlane-tls --cert=tls.crt --key=tls.key
#   kubectl create secret generic ringlane-users --from-file=users.acl
#   kubectl apply -f packaging/kubernetes/single.yaml
apiVersion: v1
kind: Service
metadata:
  name: ringlane
spec:
  selector: {app: ringlane}
  ports:
    - {name: redis, port: 6379}
    - {name: https, port: 8379}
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
        - name: tls
          secret: {secretName: ringlane-tls}
        - name: users
          secret: {secretName: ringlane-users}
      containers:
        - name: ringlane
          image: ringlane
          env:
            # Save a snapshot periodically and at shutdown. RINGLANE_APPENDONLY also keeps the writes in between.
            - name: RINGLANE_SAVE
              value: "3600 1 300 100 60 10000"
            # Clients connect only by TLS and HTTPS, and log in with a password instead of a certificate.
            - {name: RINGLANE_PORT, value: "0"}
            - {name: RINGLANE_TLS_PORT, value: "6379"}
            - {name: RINGLANE_HTTP_TLS, value: "yes"}
            - {name: RINGLANE_TLS_AUTH_CLIENTS, value: "no"}
            - {name: RINGLANE_TLS_CERT_FILE, value: /etc/ringlane/tls/tls.crt}
            - {name: RINGLANE_TLS_KEY_FILE, value: /etc/ringlane/tls/tls.key}
            # A renewed certificate in the secret takes effect without a restart.
            - {name: RINGLANE_TLS_AUTO_RELOAD_INTERVAL, value: "60"}
            # After you change this secret, wait until the pod has the new file, and run ACL LOAD.
            - {name: RINGLANE_ACLFILE, value: /etc/ringlane/users/users.acl}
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
          resources:
            requests: {cpu: "1", memory: 1Gi}
            # maxmemory defaults to 80% of this limit.
            limits: {memory: 1Gi}
          volumeMounts:
            - {name: data, mountPath: /data}
            - {name: tls, mountPath: /etc/ringlane/tls, readOnly: true}
            - {name: users, mountPath: /etc/ringlane/users, readOnly: true}
          securityContext:
            readOnlyRootFilesystem: true
            allowPrivilegeEscalation: false
            capabilities: {drop: [ALL]}
