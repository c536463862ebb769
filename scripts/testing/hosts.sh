# Sourced by scripts/test: the long stages that run the server on other kernels and on Arm, under emulation.

guests=$tools/guests
arm=aarch64-unknown-linux-gnu

has_guests() { [ "$(id -u)" -eq 0 ] && [ "$(uname -m)" = x86_64 ] && [ -n "$(debian_source)" ]; }

# Unpacks the QEMU of Debian 13 with its libraries. That of Debian 12 needs gigabytes for the addresses that stores reserve.
install_qemu() (
    local scratch suite packages file usr=$guests/qemu/usr
    [ ! -x "$tools/bin/qemu-system-x86_64" ] || return 0
    scratch=$(mktemp -d) && cd "$scratch" || return 1
    trap 'rm -rf "$scratch"' EXIT
    mkdir -p "$guests" && with_suite trixie "$scratch" || return 1
    mapfile -t packages < <(apt-get "${suite[@]}" install --simulate --no-install-recommends qemu-{system-x86,user} | awk '/^Inst/ { print $2 }')
    apt-get "${suite[@]}" download -qq "${packages[@]}" || return 1
    for file in *.deb; do dpkg-deb --extract "$file" "$guests/qemu" || return 1; done
    ln -sf "$usr/bin/qemu-aarch64" "$tools/bin/" && install /dev/stdin "$tools/bin/qemu-system-x86_64" <<END
#!/bin/sh
exec "$usr/lib/x86_64-linux-gnu/ld-linux-x86-64.so.2" --library-path "$usr/lib/x86_64-linux-gnu" \\
    "$usr/bin/qemu-system-x86_64" -L "$usr/share/qemu" -L "$usr/share/seabios" "\$@"
END
)

# install_kernel VERSION SUITE: unpacks a release's cloud kernel, which needs no initramfs for NVMe and ext4.
install_kernel() (
    local scratch suite package directory=$guests/linux-$1
    [ ! -e "$directory/vmlinuz" ] || return 0
    scratch=$(mktemp -d) && cd "$scratch" || return 1
    trap 'rm -rf "$scratch"' EXIT
    with_suite "$2" "$scratch" &&
        package=$(apt-cache "${suite[@]}" depends linux-image-cloud-amd64 | awk '/Depends: linux-image/ { print $2 }') &&
        apt-get "${suite[@]}" download -qq "$package" && dpkg-deb --extract ./*.deb "$directory" &&
        mv "$directory/boot/vmlinuz-$1".* "$directory/vmlinuz"
)

# Writes the disk of a Debian 12.
install_guest_disk() (
    local tree=$guests/tree contents=systemd-sysv,udev,dbus,iproute2,procps,ca-certificates,openssl,redis-tools,python3-redis,busybox
    [ "$(cat "$guests/installed" 2>/dev/null)" != "$contents" ] || return 0
    rm -rf --one-file-system "$tree" "$guests/debian.ext4" &&
        unshare --mount mmdebstrap --quiet --variant=apt --include="$contents" bookworm "$tree" "$(debian_source)" &&
        chroot "$tree" useradd --create-home user &&
        echo guest >"$tree/etc/hostname" && echo '127.0.0.1 localhost guest' >"$tree/etc/hosts" && : >"$tree/etc/resolv.conf" &&
        mkfs.ext4 -q -d "$tree" "$guests/debian.ext4" 12G && rm -rf --one-file-system "$tree" && echo "$contents" >"$guests/installed"
)

stage_hosts_build() {
    has_guests || return 0
    need mmdebstrap:mmdebstrap debugfs:e2fsprogs
    install_qemu &&
        install_kernel 5.10 bullseye && install_kernel 6.1 bookworm && install_kernel 6.12 trixie && install_guest_disk
}

with_hosts() { with_python_clients tests/hosts "$@"; }

# test_programs CARGO-ARGUMENT...: builds tests, and prints the root source file and the program of each.
test_programs() {
    RUSTC_WORKSPACE_WRAPPER=$test_rustc cargo "$@" --locked --message-format=json-render-diagnostics |
        sed -nE 's/.*"src_path":"([^"]+)".*"profile":\{[^}]*"test":true.*"executable":"([^"]+)".*/\1 \2/p'
}

# Prints the newest released commit whose version differs from this checkout's, so that an upgrade changes the version.
previous_release() {
    local commit version
    version=$(grep '^version = ' Cargo.toml)
    for commit in $(released_commits); do
        [ "$(git show "$commit:Cargo.toml" | grep '^version = ')" = "$version" ] || echo "$commit"
    done | tail -n 1
}

# Packages the previous release with its own script, unit and maintainer scripts.
package_previous_release() (
    local commit package sources
    commit=$(previous_release)
    [ -n "$commit" ] || return 0
    package=$(released_binary "$commit").deb
    ln -sfr "$package" "$guests/released.deb"
    [ ! -e "$package" ] || return 0
    sources=$(mktemp -d) || return 1
    trap 'rm -rf "$sources"' EXIT
    git archive "$commit" | tar --extract -C "$sources" && cd "$sources" &&
        CARGO_TARGET_DIR=target RINGLANE_BINARY=$(released_binary "$commit") scripts/package &&
        mv target/packages/*.deb "$package"
)

# The release build in guests: under systemd, on three kernels, in control groups and through power cuts.
stage_hosts() {
    has_guests || { skip "the guests need root on Debian for x86-64" && return; }
    local -x RINGLANE_BINARY=$target/release/ringlane TEST_SOCKETS_PROGRAM
    TEST_SOCKETS_PROGRAM=$(test_programs build "${workspace[@]}" --bins --tests --profile "$profile" | sed -n 's|.*/net/serve/tests/all/main.rs ||p')
    package_previous_release && scripts/package || return 1
    local code=0
    # A guest with 16 CPUs starves any other guest.
    with_hosts test_memory.py || code=1
    with_hosts --numprocesses 2 --maxschedchunk 1 --ignore=test_{arm,memory}.py || code=1
    return $code
}

has_arm() { [ "$(uname -m)" = x86_64 ] && [ -n "$(debian_source)" ] && command -v rustup >/dev/null; }

# Builds with the linker of scripts/package. Only the engine is optimised.
stage_arm_build() {
    has_arm || return 0
    local crate settings=(debug=false incremental=false)
    for crate in ringlane-{base,values,entries,store,command} mlua-sys; do settings+=("package.$crate.opt-level=1"); done
    rustup target add "$arm" && install_zig && mkdir -p "$target/arm" || return 1
    CARGO_TARGET_DIR=$target/arm test_programs zigbuild --target "$arm.2.28" \
        --package=ringlane{,-command,-script} --bins --tests --keep-going "${settings[@]/#/--config=profile.dev.}" >"$target/arm/programs"
}

stage_arm() {
    has_arm || { unavailable "the build for Arm needs Debian for x86-64, and rustup, which fetches its standard library" && return; }
    install_qemu || return 1
    RINGLANE_BINARY=$target/arm/$arm/debug/ringlane scripts/package aarch64 && with_hosts test_arm.py
}
