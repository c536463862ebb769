# The files in packaging/kubernetes are rendered with these values and those of the file with their name. They must
# apply over the released manifests, so their names, selectors, claims, layouts and Secrets cannot change.
image: {repository: ringlane, tag: latest}
selectorLabels: {app: ringlane}
# The certificates of existing installations have names that end in `.svc`.
clusterDomain: ""
auth: {existingSecret: ringlane, usersSecret: ringlane-users}
tls: {existingSecret: ringlane-tls}
resources:
  requests: {cpu: "1", memory: 1Gi}
# The image's user applies, as it always has.
podSecurityContext: {runAsUser: null, runAsGroup: null}
# A new policy would open the ports in a namespace that denies all traffic by default.
networkPolicy: {enabled: false}
