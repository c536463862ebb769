# Sourced by scripts/test: the stages that run without arguments. They need no root, and install only into the clone.

# Every stage selects the same packages. Cargo resolves features by the selection, so another one would compile the
# server again. The benchmarks have no tests; clippy checks them.
workspace=(--workspace --exclude ringlane-benches)

test_rustc=$root/scripts/testing/rustc

# rust_tests CARGO-ARGUMENT... [-- FILTER...]: runs the tests whose names contain one of the filters.
rust_tests() {
    local -x RUSTC_WORKSPACE_WRAPPER=$test_rustc
    if has_nextest; then
        # Many tests wait for timers or for other processes, so two more run than there are cores.
        NEXTEST_TEST_THREADS=${NEXTEST_TEST_THREADS:-$(($(nproc) + 2))} cargo nextest run --locked --cargo-profile "$profile" "$@"
    else
        cargo test --locked --profile "$profile" --no-fail-fast "$@"
    fi
}

# with_pytest ENVIRONMENT REQUIREMENTS DIRECTORY ARGUMENT...: runs the tests in a directory.
with_pytest() {
    local environment=$1 requirements
    mapfile -t requirements <"$2"
    from_pypi "$environment" "${requirements[@]}" || return 1
    (cd "$3" && "$tools/$environment/bin/python" -m pytest -q -rfEs --tb=short -p no:cacheprovider \
        --durations=20 "${@:4}")
}

stage_peers() {
    local missing
    missing=$(missing_peers | paste -sd , | sed 's/,/ and /')
    [ -n "$missing" ] || return 0
    missing="no comparison with $missing: install these versions or newer ones, or micromamba, which fetches them"
    case ${CI:-} in
        "" | false | 0) skip "$missing" ;;
        *) fail "error: CI requires the peers; $missing" ;;
    esac
}

stage_build() {
    RUSTC_WORKSPACE_WRAPPER=$test_rustc cargo_at_root build --locked "${workspace[@]}" --bins --tests --profile "$profile"
}

stage_rust() { rust_tests "${workspace[@]}" --tests; }

stage_redis_rs() {
    CARGO_TARGET_DIR=$target/clients cargo test --locked --manifest-path tests/clients/rust/Cargo.toml
}

# redis-py with a server, and with a cluster that gains a node and loses one.
stage_smoke() {
    has_python || { unavailable "redis-py needs Python 3.11 or newer with the module venv" && return; }
    with_pytest smoke <(grep -E '^(pytest==|redis\[|cryptography==)' tests/python/requirements.txt) tests/python \
        clients/test_{redis_py,cluster,nodes}.py -k 'not tools_of_redis'
}
