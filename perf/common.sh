# The entry points of perf/ source this file, which builds a tool and runs it.
# PERF_PROFILE chooses the cargo profile (release unless set; `test-server` builds quicker and is
# good for trying a tool out, not for figures). With PERF_NO_BUILD set, the programs that are already built are used.

# shellcheck source=scripts/common.sh
. "$(dirname "${BASH_SOURCE[0]}")/../scripts/common.sh"
profile=${PERF_PROFILE:-release}

build() { # package binary
    [ -z "${PERF_NO_BUILD:-}" ] || return 0
    cargo_at_root build --quiet --profile "$profile" -p "$1" --bin "$2" ${tool_features:+--features "$tool_features"} ||
        fail "building $2 failed"
}

wants_help() { # arguments
    local argument
    for argument in "$@"; do
        case $argument in -h | --help | -V | --version) return 0 ;; esac
    done
    return 1
}

# Runs a tool. If the tool measures Ringlane, the server is built too, unless --server or RINGLANE_BINARY names one.
run_tool() { # tool needs-server arguments...
    local tool=$1 needs_server=$2
    shift 2
    build "${tool_package:-ringlane-perf}" "ringlane-$tool"
    if [ "$needs_server" = server ] && [ -z "${RINGLANE_BINARY:-}" ] && ! wants_help "$@"; then
        case " $* " in
            *" --server "* | *" --server="*) ;;
            *)
                build ringlane ringlane
                export RINGLANE_BINARY=$target/$profile/ringlane
                ;;
        esac
    fi
    exec "$target/$profile/ringlane-$tool" "$@"
}
