# The scripts here and in perf/ source this file. It defines the paths, and installs missing system packages.

root=$(cd "$(dirname "${BASH_SOURCE[0]}")/.." && pwd)
target=$(realpath -ms "${CARGO_TARGET_DIR:-$root/target}")
# shellcheck disable=SC2034 # Not every script uses it.
tools=$root/.tools

say() { printf '%s\n' "$*" >&2; }

fail() {
    say "$*"
    exit 1
}

# need COMMAND:PACKAGE ... installs the packages whose commands are missing, without prompting.
need() {
    local pair packages=()
    for pair in "$@"; do
        command -v "${pair%%:*}" >/dev/null 2>&1 || packages+=("${pair#*:}")
    done
    [ ${#packages[@]} -eq 0 ] && return 0
    local become=()
    if [ "$(id -u)" -ne 0 ]; then
        if ! sudo -n true 2>/dev/null; then
            fail "missing system packages, install them first: sudo apt-get install ${packages[*]}"
        fi
        become=(sudo -n)
    fi
    command -v apt-get >/dev/null 2>&1 ||
        fail "missing system packages, install this system's equivalents of: ${packages[*]}"
    say "installing system packages: ${packages[*]}"
    # Stages of the tests that run at the same time take turns, because apt fails while it is in use.
    become=(flock --close "$root/scripts" "${become[@]}")
    local install=("${become[@]}" env DEBIAN_FRONTEND=noninteractive
        apt-get install -y -qq --no-install-recommends "${packages[@]}")
    "${install[@]}" >/dev/null 2>&1 </dev/null && return 0
    # The lists may be missing or old; only the second attempt shows its errors.
    "${become[@]}" apt-get update -qq >/dev/null </dev/null || true
    "${install[@]}" >/dev/null </dev/null ||
        fail "apt-get could not install: ${packages[*]}"
}

need_cargo() {
    command -v cargo >/dev/null 2>&1 || {
        [ -x "$HOME/.cargo/bin/cargo" ] && PATH=$HOME/.cargo/bin:$PATH
    }
    command -v cargo >/dev/null 2>&1 || fail "cargo is missing: install Rust from https://rustup.rs"
}

# The C compiler, make and git are for jemalloc and liburing, which are built from source.
need_build_tools() {
    need cc:gcc make:make git:git
    [ -e /usr/include/stdlib.h ] || need no-such-command:libc6-dev
    need_cargo
}

# Runs cargo in the clone, wherever the script was called: it looks for .cargo/config.toml from there.
# rustc is a little faster with huge pages, which its allocator is told to ask for.
cargo_at_root() {
    (cd "$root" && MALLOC_CONF=thp:always,metadata_thp:always CARGO_TARGET_DIR=$target cargo "$@")
}

# Builds the server as users run it: target/release/ringlane.
build_server() {
    need_build_tools
    local options=(--quiet)
    if [ ! -x "$target/release/ringlane" ]; then
        say "building the server; the first build takes 5 to 15 minutes on two cores"
        options=()
    fi
    cargo_at_root build "${options[@]}" --release --locked -p ringlane ||
        fail "the server could not be built; see the errors above"
}

# Zig is a C compiler and linker that knows the symbols of every version of glibc.
install_zig() {
    local wanted="ziglang==0.17.1 cargo-zigbuild==0.25.1" environment=$tools/zig
    if [ "$(cat "$environment/installed" 2>/dev/null)" != "$wanted" ]; then
        say "installing the linker for old versions of glibc"
        python3 -m venv --clear "$environment"
        # shellcheck disable=SC2086 # Two packages.
        "$environment/bin/pip" install --quiet $wanted >&2
        echo "$wanted" >"$environment/installed"
    fi
    PATH=$environment/bin:$PATH
}

# need_emulator MACHINE DEBIAN-ARCHITECTURE: installs what runs and strips the programs of another architecture.
need_emulator() {
    need "qemu-$1:qemu-user" "$1-linux-gnu-strip:binutils-${1/_/-}-linux-gnu"
    [ -e "/usr/$1-linux-gnu/lib/libgcc_s.so.1" ] || need "no-such-command:libgcc-s1-$2-cross"
}
