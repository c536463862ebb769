# Three nodes with named users, a certificate from cert-manager, listed clients and a nightly backup. The Secret `cache`
# has the keys users.acl, cluster-password and backup-password, and the Secret `rclone` has rclone's variables.
replicas: 3
persistence:
  mode: journal
auth:
  existingSecret: cache
  usersSecret: cache
tls:
  issuerRef: {kind: ClusterIssuer, name: internal}
  caKey: ca.crt
networkPolicy:
  clients:
    - podSelector:
        matchLabels: {cache-client: "true"}
backup:
  schedule: 0 3 * * *
  user: backup
  passwordFrom: {name: cache, key: backup-password}
  upload:
    image: docker.io/rclone/rclone:1
    args: [copy, /backup, "store:backups"]
    envFrom:
      - secretRef: {name: rclone}
