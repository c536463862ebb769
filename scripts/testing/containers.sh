# Sourced by scripts/test: installs Docker and Compose, and tests the images with them.

docker_tools=$tools/docker

# Unpacks Docker into a directory of its own, because installing it would start a service and change the firewall.
install_docker() (
    local compose=docker-compose=5.5.1 scratch file name
    local packages=(docker.io containerd runc tini iptables lib{ip4tc2,ip6tc2,xtables12,netfilter-conntrack3,nfnetlink0,mnl0})
    # Since Debian 13, the client has a package of its own.
    ! apt-cache depends docker.io 2>/dev/null | grep -q ' docker-cli$' || packages+=(docker-cli)
    packages+=(libdevmapper1.02.1 libseccomp2)
    conda_environment "$compose" || return 1
    [ "$(cat "$docker_tools/installed" 2>/dev/null)" != "$compose ${packages[*]}" ] || return 0
    scratch=$(mktemp -d) && cd "$scratch" || return 1
    trap 'rm -rf "$scratch"' EXIT
    apt-get download -qq "${packages[@]}" || { apt-get update -qq && apt-get download -qq "${packages[@]}"; } || return 1
    rm -rf "$docker_tools" && mkdir -p "$docker_tools"/{bin,cli-plugins} || return 1
    for file in *.deb; do dpkg-deb --extract "$file" "$docker_tools" || return 1; done
    for name in ip{,6}tables{,-save,-restore}; do ln -s ../usr/sbin/xtables-legacy-multi "$docker_tools/bin/$name"; done
    ln -s ../usr/bin/tini-static "$docker_tools/bin/docker-init" &&
        ln -s "$(find "$tools/conda/${compose/=/-}" -type f -name docker-compose -print -quit)" "$docker_tools/cli-plugins/" &&
        echo "$compose ${packages[*]}" >"$docker_tools/installed"
)

# Runs the images, the Compose files and the commands of docs/install.md with a private Docker engine.
stage_containers() {
    [ "$(id -u)" -eq 0 ] || { skip "only root may start a Docker engine" && return; }
    local requirements engine=(tests/containers/with-docker "$docker_tools")
    { [ -n "$(debian_source)" ] && (need ip:iproute2) && install_docker; } ||
        { unavailable "Docker and Compose could not be installed, which needs Debian and micromamba" && return; }
    "${engine[@]}" true || { unavailable "this machine cannot run a Docker engine in namespaces of its own" && return; }
    # The engine's namespace has no network, so everything is installed first.
    mapfile -t requirements <tests/containers/requirements.txt
    from_pypi containers "${requirements[@]}" && scripts/package &&
        "${engine[@]}" "$tools/containers/bin/python" -m pytest -q -rfEs --tb=short -p no:cacheprovider --durations=20 tests/containers
}
