#!/bin/sh
# The entry point of the image that replaces Redis's. It takes the same commands and variables as that image's, and
# ends in `exec`, so that the server is the process to which the engine sends SIGTERM.
set -eu

# Only the arguments of the server were given.
case ${1:-} in
    '') set -- redis-server ;;
    -* | *.conf | *.toml) set -- redis-server "$@" ;;
esac

# Saved data is private, unless the container has chosen a mask of its own.
[ "$(umask)" != 0022 ] || umask 0077

is_server() {
    case ${1##*/} in
        redis-server | valkey-server) ;;
        # A subcommand is neither an option nor a path.
        ringlane) case ${2:--} in -* | *[./]*) ;; *) return 1 ;; esac ;;
        *) return 1 ;;
    esac
}
is_server "$@" || exec "$@"

# Valkey's image takes further arguments, often the password, from this variable.
set -f
# shellcheck disable=SC2086 # It holds several words.
set -- "$@" ${VALKEY_EXTRA_FLAGS:-}

[ "$(id -u)" = 0 ] && [ -z "${SKIP_DROP_PRIVS:-}" ] || exec "$@"

# BusyBox's setpriv cannot change the user. This applet can, and does not fork. The empty list of process ids keeps it
# from looking for a server that already runs.
as_redis='start-stop-daemon --start --pidfile /dev/null --chuid 999:999 --exec'
if ! $as_redis /bin/true 2>/dev/null; then
    echo "The server runs as root, because the container may not change its user. Set 'user: redis' to avoid that." >&2
    exec "$@"
fi

# A file that is mounted read-only keeps its owner, and so does a directory of another program that shares the volume.
# The server itself refuses a directory that it cannot write.
[ -n "${SKIP_FIX_PERMS:-}" ] ||
    find . -xdev -type d ! -user 0 ! -user 999 ! -path . ! -path './appendonlydir*' ! -path './journal*' ! -path './cluster-*' \
        -prune -o ! -user 999 -exec chown -h 999 {} + || true

program=$1
shift
exec $as_redis "$program" -- "$@"
