# Sourced by scripts/test: the stages that CI runs after those of basic.sh.

with_python_clients() { with_pytest python tests/python/requirements.txt "$@"; }

# Prints 0 and 1 in alternate runs. That decides which half of the Python files runs with epoll. In a new clone, the
# commit decides.
next_turn() {
    local record=$target/test-turn last
    last=$(cat "$record" 2>/dev/null || git rev-parse --short HEAD 2>/dev/null || echo 0)
    mkdir -p "$target" && echo $(((16#$last + 1) % 2)) | tee "$record"
}

with_node() { from_npm "$1" && (cd "$1" && node --test --test-reporter=tap .); }

stage_fmt() {
    cargo fmt --version >/dev/null 2>&1 || { skip "rustfmt is not installed" && return; }
    cargo fmt --all -- --check || return 1
    local directory
    for directory in fuzz net/message/loom tests/clients/rust; do
        cargo fmt --manifest-path $directory/Cargo.toml -- --check || return 1
    done
}

# The server with epoll, as where io_uring is forbidden: the Rust tests about sockets, turns and links, and the Node clients.
# Tests that only compare replies are left out, because replies do not depend on the I/O backend. So are those that check
# the lane simulator itself.
# The Python tests alternate between the backends (next_turn).
stage_epoll() {
    export RINGLANE_IO=epoll
    local code=0
    rust_tests "${workspace[@]}" --lib -- lane::turn --skip ::it_finds_ || code=1
    rust_tests "${workspace[@]}" --test all -- \
        {blocking,connections,main_port,handshakes,hostile,inbox,memory,nodes,pipelines,pubsub,pushes,tracking}:: \
        {access,bad_input,conditions,isolation,unusual_input,uploads,upstash}:: || code=1
    stage_node || code=1
    return $code
}

# stage_growth [N]: compares the work of the lanes beside N and 10 N of everything that clients accumulate.
stage_growth() {
    [ "$(uname -m)" = x86_64 ] || { unavailable "work is counted only on x86-64" && return; }
    need valgrind:valgrind
    RINGLANE_GROWTH=${1:-800} rust_tests "${workspace[@]}" --lib -- lane::turn::growth
}

stage_python() {
    echo "TEST_TURN=$TEST_TURN"
    install_for_python_tests || return 1
    # Most of these tests wait for timers, so four files run at a time.
    with_python_clients tests/python --numprocesses 4 --dist loadfile -m 'not long'
}

stage_node() { with_node tests/clients/node; }

# The client tests of a standalone server, at the main port of a replica in the layout single.
stage_replica() {
    local -x TEST_AT_REPLICA=1
    with_python_clients tests/python -m 'not standalone' \
        clients/test_{applications,patterns,pubsub,redis_py,scripts_of_libraries,transactions,types,upstash}.py &&
        from_npm tests/clients/node &&
        node --test --test-reporter=tap tests/clients/node/{applications,ioredis,node-redis,upstash*}.test.js
}

# The console in a real browser, and the types in its files.
stage_browser() {
    [ -n "${CHROMIUM:-}" ] || need chromium:chromium
    with_node tests/clients/browser && tests/clients/browser/node_modules/.bin/tsc -p tests/clients/browser
}

# Builds the packages of clients/ into $target/libraries, and installs them for the tests in tests/libraries.
install_libraries() {
    local built=$target/libraries unpacked=tests/libraries/node_modules/ringlane pip=$tools/libraries/bin/pip requirements
    mapfile -t requirements <tests/libraries/requirements.txt
    from_pypi libraries "${requirements[@]}" && from_npm clients/typescript && from_npm tests/libraries &&
        rm -rf "$built" "$unpacked" && mkdir -p "$built" "$unpacked" &&
        "$pip" wheel --quiet --no-index --no-deps --no-build-isolation --wheel-dir "$built" ./clients/python &&
        "$pip" install --quiet --no-index --no-deps --force-reinstall "$built"/*.whl &&
        (cd clients/typescript && npm pack --loglevel=error --pack-destination "$built") &&
        tar -xf "$built"/*.tgz --strip-components=1 -C "$unpacked"
}

# The client libraries, as users install them. Building the TypeScript package checks its types.
stage_libraries() {
    install_libraries || return 1
    local pytest=(with_pytest libraries tests/libraries/requirements.txt tests/libraries)
    # Both halves mostly wait. Unlike a background job, a pipeline ends with Ctrl-C.
    (
        code=0
        "$tools/libraries/bin/mypy" --strict --cache-dir "$target/mypy-libraries" clients/python/src || code=1
        with_node tests/libraries || code=1
        "${pytest[@]}" test_cluster.py || code=1
        exit $code
    ) >&2 | "${pytest[@]}" --ignore test_cluster.py
}

# Lints shell, Python and JavaScript, and type-checks the Python that is not a test.
stage_lint() {
    need shellcheck:shellcheck
    from_pypi lint ruff==0.17.9 mypy==2.5.0 && from_npm tests/clients/node || return 1
    local python=(tests/{containers,hosts,libraries,packages,python,upgrade} clients/python packaging perf/{programs,publish}) bin=$tools/lint/bin
    shellcheck --external-sources --check-sourced --source-path=scripts --severity=warning \
        .ci/run scripts/{chaos,cluster,package,release,run,soak,test,testing/rust{c,doc}} \
        perf/{applications,headline,http,instructions,scaling} packaging/{root,redis-root,docker-entrypoint.sh,debian/p*} \
        tests/containers/with-docker tests/hosts/programs/agent &&
        "$bin/ruff" check "${python[@]}" &&
        "$bin/ruff" format --check "${python[@]}" &&
        "$bin/mypy" --strict --cache-dir "$target/mypy" packaging perf/publish &&
        "$bin/mypy" --strict --cache-dir "$target/mypy" --ignore-missing-imports perf/programs &&
        tests/clients/node/node_modules/.bin/oxlint --deny-warnings \
            tests/clients/{node,browser} tests/libraries clients/typescript net/http/console perf/programs tests/python/memcached
}

# Packages made of the binary that all tests run against, installed where they will live.
stage_packages() {
    [ "$(id -u)" -eq 0 ] || { skip "only root may start containers with networks of their own" && return; }
    need podman:podman crun:crun mmdebstrap:mmdebstrap ip:iproute2 systemd-analyze:systemd
    install_helm
    scripts/package && with_pytest packages tests/packages/requirements.txt tests/packages -m 'not long'
}

# Kills, pauses and restarts real nodes under load, and cuts their links where the machine allows it.
stage_chaos() {
    PERF_PROFILE=$profile PERF_NO_BUILD=1 scripts/chaos "$@" 2>&1 |
        sed -u 's/^links are not cut/SKIPPED [1] &/' && pass "chaos $*"
}

# Checks the licences and sources of dependencies.
stage_deny() {
    install_cargo_deny || { unavailable "cargo-deny could not be installed" && return; }
    cargo deny check licenses bans sources
}

stage_clippy() {
    RUSTC_WORKSPACE_WRAPPER=$test_rustc cargo test --locked "${workspace[@]}" --doc --profile "$profile" || return 1
    RUSTDOC=$root/scripts/testing/rustdoc RUSTDOCFLAGS="-D warnings" \
        cargo_at_root doc --locked --workspace --no-deps --profile "$profile" || return 1
    cargo clippy --version >/dev/null 2>&1 || { skip "clippy is not installed" && return; }
    cargo_at_root clippy --locked --workspace --all-targets --features ringlane-scaling/instructions --profile "$profile" -- -D warnings
}
