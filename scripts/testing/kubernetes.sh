# Sourced by scripts/test: installs Helm and a Kubernetes control plane, and tests the chart against it.

# Without Helm, the tests of the chart report themselves as skipped, so this never fails.
install_helm() { from_conda kubernetes-helm=4.2.0 helm version || true; }

install_control_plane() {
    local version=1.34.3
    from_conda etcd=3.4.16 etcd &&
        from_conda "kubernetes-server=$version" kube-apiserver &&
        from_conda "kubernetes-server=$version" kube-controller-manager &&
        from_conda "kubernetes-client=$version" kubectl help
}

# Installs the chart in a real control plane on loopback, and runs the pods that it creates with podman.
stage_kubernetes() {
    [ "$(id -u)" -eq 0 ] || { skip "only root may start containers with networks of their own" && return; }
    install_helm
    { command -v helm >/dev/null && install_control_plane; } ||
        { unavailable "Helm and Kubernetes could not be installed from conda-forge, which needs micromamba" && return; }
    (need podman:podman crun:crun ip:iproute2) || { unavailable "Podman could not be installed" && return; }
    scripts/package && with_pytest packages tests/packages/requirements.txt tests/packages -m long
}
