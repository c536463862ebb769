# Sourced by scripts/test: the stages that only `scripts/test long` runs.

# TEST_SOAK multiplies the default of every length.
soak=${TEST_SOAK:-1}
[[ $soak =~ ^[1-9][0-9]*$ ]] || fail "TEST_SOAK must be a whole number of at least 1, not '$soak'"
chaos_minutes=${TEST_CHAOS_MINUTES:-$soak}
simulation_seeds=${TEST_SIMULATION_SEEDS:-$((1000 * soak))}
kills=${TEST_KILLS:-$((30 * soak))}

# The long tests in tests/python that a stage of their own runs. The stage `features` runs all others.
client_tests=(clients/test_client_recovery.py)
restart_tests=(persistence migration)
memory_tests=(memory/test_memory_limit.py)
isolation_tests=(memory/test_isolation.py)
footprint_tests=(memory/test_{{lane,save,restart,buffer}_memory,pages,address_space}.py server/test_plan.py)
region_tests=(regions cluster/test_{scaling,zones,copies}.py)
value_tests=(values)
memcached_tests=(memcached)

# long_python_tests ARGUMENT...: runs three files at a time, because most tests wait for timers.
long_python_tests() {
    install_for_python_tests && with_python_clients tests/python --numprocesses 3 --dist loadfile -m long "$@"
}

# Every later version must open the files of these commits and join their clusters.
releases=(
    9c438f5693cbffd2a1e8dafe972bea78e8721eb9
    189f4fadb864362d8a2f4e7838a2e86de1daa46f
    62cc95d9c34a72b740199f0e89628c78604be4ff
    e4abf625c394b1d6c2aaddeaf155656c08cc1406
)

# Prints the released commits and the newest tagged release, or nothing in a shallow clone.
released_commits() {
    local newest
    git cat-file -e "${releases[0]}^{commit}" 2>/dev/null || return 0
    newest=$(git describe --tags --match 'v[0-9]*' --abbrev=0 2>/dev/null) || newest=${releases[-1]}
    git rev-parse "${releases[@]}" "$newest^{commit}" | uniq
}

released_binary() { echo "$tools/released/${1:0:7}/ringlane"; }

# Builds the server of a commit with light optimisation. The releases share their builds of dependencies.
build_released_commit() (
    settings=(opt-level=1 codegen-units=1 debug=false debug-assertions=false overflow-checks=false incremental=false 'panic="abort"')
    sources=$(mktemp -d) || return 1
    trap 'rm -rf "$sources"' EXIT
    # With the times of their commit, cargo would take the files for those that it has already built.
    git archive "$1" | tar --extract --touch -C "$sources" && cd "$sources" &&
        SOURCE_COMMIT=$1 CARGO_TARGET_DIR=$target/released cargo build --locked -p ringlane "${settings[@]/#/--config=profile.dev.}" &&
        install -D "$target/released/debug/ringlane" "$(released_binary "$1")"
)

stage_upgrade_build() {
    local commit
    for commit in $(released_commits); do
        [ -x "$(released_binary "$commit")" ] || build_released_commit "$commit" || return 1
    done
}

stage_upgrade() {
    local commit arguments=()
    for commit in $(released_commits); do arguments+=("--released=$(released_binary "$commit")"); done
    [ ${#arguments[@]} -gt 0 ] ||
        { skip "the released commits are not in this clone's history (git fetch --unshallow)" && return; }
    with_python_clients tests/upgrade "${arguments[@]}"
}

# The README's first command.
stage_release_build() { scripts/run --version; }

# Installs the last commit from another directory as docs/install.md says, and starts the installed program.
stage_install() {
    local commit version port options=()
    commit=$(git rev-parse HEAD) && scratch=$(mktemp -d) && cd "$scratch" || return 1
    trap 'kill $(jobs -p) 2>/dev/null; rm -rf "$scratch"' EXIT
    # Link-time optimisation takes a quarter of an hour, so only a soak waits for it.
    [ "$soak" -gt 1 ] || options=(--debug)
    env -u CARGO_TARGET_DIR -u SOURCE_COMMIT \
        cargo install --git "file://$root" --locked ringlane --root "$scratch" "${options[@]}" || return 1

    version=$(bin/ringlane --version)
    [[ $version == "ringlane "*" (${commit:0:8})" ]] || fail "error: '$version' does not show the commit ${commit:0:8}"
    pass "the installed program is $version"

    mkfifo output
    bin/ringlane --port 0 --http-port 0 >output &
    port=$(timeout 60 sed -nE '/^ready /{ s/^ready port=([0-9]+).*/\1/p; q }' output)
    [ -n "$port" ] || fail "error: the installed program did not start"
    [ "$(redis-cli -p "$port" set greeting hello)" = OK ] && [ "$(redis-cli -p "$port" get greeting)" = hello ] ||
        fail "error: the installed program does not answer SET and GET"
    kill $! && wait $! && pass "the installed program serves, and stops cleanly"
}

# simulate COUNT WHAT [OPTION]: runs the cluster simulator with seeds that no earlier run has had.
simulate() {
    local from
    from=$(date +%s)000
    "$target/$profile/ringlane-cluster-sim" "${@:3}" --seeds "$1" --from "$from" && pass "$1 $2 from seed $from"
}

simulate_new_seeds() {
    local code=0
    simulate "$simulation_seeds" "simulated clusters" || code=1
    simulate $((simulation_seeds / 10)) "simulated operations" --operations || code=1
    simulate "$simulation_seeds" "simulations of three regions" --regions || code=1
    return $code
}

# with_seeds COUNT CARGO-ARGUMENT... -- FILTER...: runs Rust tests with COUNT seeds for each thousand of the stage.
with_seeds() { RINGLANE_SEEDS=$((($1 * simulation_seeds + 999) / 1000)) rust_tests "${workspace[@]}" "${@:2}"; }

run_seeded_tests() {
    local backend code=0 model_operations=$((3000 * simulation_seeds))
    TEST_NODES=100 with_seeds 20 --test seeds -- zones_fail many_nodes the_load_is a_full_cache || code=1
    with_seeds 100 --test seeds -- slow_and_frozen || code=1
    with_seeds 1000 --test recovery --lib -- random_faults journal::tests::crashes lane::turn::stepped || code=1
    with_seeds 100 --lib -- cluster_tests::caching::no_seed shared_links::seeds || code=1
    with_seeds 40 --lib -- tests::{cold,compression}::model || code=1
    with_seeds 400 --lib -- read_ahead:: || code=1
    for backend in auto epoll; do
        RINGLANE_IO=$backend with_seeds 1000 --lib -- lane::turn::simulation || code=1
    done
    with_seeds 4 --test all -- differential checked_keys:: || code=1
    RINGLANE_MODEL_OPERATIONS=$model_operations rust_tests "${workspace[@]}" --test all -- model:: || code=1
    return $code
}

# The simulators and the other seeded tests, with more seeds than CI gives them.
stage_simulation() { simulate_new_seeds >&2 | run_seeded_tests; }

stage_long_growth() { stage_growth 5000; }

stage_long_chaos() {
    local code=0
    stage_chaos --minutes "$chaos_minutes" --nodes 3 --layout spread --journal --io epoll || code=1
    stage_chaos --minutes "$chaos_minutes" --nodes 5 --layout spread --no-journal --io auto || code=1
    stage_chaos --minutes "$chaos_minutes" --nodes 3 --layout single --journal --io auto || code=1
    stage_chaos --minutes "$chaos_minutes" --nodes 5 --layout single --no-journal --io epoll || code=1
    stage_chaos --minutes "$chaos_minutes" --nodes 3 --layout spread --journal --copies 2 || code=1
    return $code
}

# Checks how soon clients are served again after a failure. Nothing else may run meanwhile.
stage_availability() {
    stage_chaos availability --rounds "${TEST_AVAILABILITY_ROUNDS:-$soak}"
}

# Kills the primary of the layout `single` again and again, under transfers between its lanes.
stage_failovers() {
    TEST_KILLS=$kills with_python_clients tests/python replicas/test_single_stream.py -k no_sum_is_off
}

# Lints and builds the steady program of go-redis.
build_go_redis() {
    has_go || { unavailable "go-redis needs Go, or micromamba, which fetches it" && return; }
    [ -n "$(debian_source)" ] || { unavailable "go-redis comes from Debian sid, and this machine has no Debian source" && return; }
    install_go_redis && (
        cd tests/clients/go && "$(go env GOROOT)/bin/gofmt" <steady.go | diff steady.go - && go vet . &&
            go build -o "$target/clients/go-redis-steady" .
    ) && pass "go-redis $(cat "$tools/go-redis/installed") builds, and its program passes gofmt and go vet"
}

# Real clients with their default timeouts recover from kills, freezes and rolling restarts, as they do with Valkey.
stage_clients() {
    local code=0
    build_go_redis || code=1
    CARGO_TARGET_DIR=$target/clients cargo build --locked --bin steady --manifest-path tests/clients/rust/Cargo.toml &&
        from_npm tests/clients/node && with_python_clients tests/python -s "${client_tests[@]}" || code=1
    return $code
}

# memcached's own tests, and its clients. Some of those have short timeouts, so one test runs at a time.
stage_memcached() {
    [ -n "$(debian_source)" ] || { unavailable "memcached's tests come from Debian sid, and this machine has no Debian source" && return; }
    install_for_memcached_tests && long_python_tests --numprocesses 0 "${memcached_tests[@]}"
}

# Kills a standalone server with a journal again and again, under load and during rewrites.
# It also runs the long tests of persistence and migration.
stage_restarts() {
    local code=0
    TEST_KILLS=$kills with_python_clients tests/python persistence/test_journal.py -k a_kill_under_load || code=1
    RINGLANE_SEEDS=${RINGLANE_SEEDS:-$((2 * soak))} long_python_tests "${restart_tests[@]}" || code=1
    return $code
}

stage_features() {
    local others=("${client_tests[@]}" "${restart_tests[@]}" "${memory_tests[@]}" "${footprint_tests[@]}")
    others+=("${region_tests[@]}" "${value_tests[@]}" "${memcached_tests[@]}" "${isolation_tests[@]}")
    install_redis_py_suite && long_python_tests "${others[@]/#/--ignore=}"
}

# Tests of memory use the release build, because the code of the test build takes 6 MB more.
long_memory_tests() { RINGLANE_BINARY=$target/release/ringlane with_python_clients tests/python -m long "$@"; }

# Seeded loads and faults against maxmemory.
stage_memory() { RINGLANE_SEEDS=${RINGLANE_SEEDS:-$((12 * soak))} long_memory_tests "${memory_tests[@]}"; }

stage_isolation() { long_memory_tests "${isolation_tests[@]}"; }

# The memory that lanes, buffers, saves, restarts and compressed pages take, and the items that planned nodes hold.
stage_footprint() {
    install_pages
    long_memory_tests "${footprint_tests[@]}"
}

# The long tests of zones, scaling and regions, with real processes.
stage_regions() {
    TEST_REGION_SECONDS=${TEST_REGION_SECONDS:-$((60 * soak))} TEST_OUTAGE_SECONDS=${TEST_OUTAGE_SECONDS:-30 $((120 * soak))} \
        long_python_tests "${region_tests[@]}"
}

# The long tests of cold storage and compression. One file has most of them, so its tests are distributed too.
stage_storage() { long_python_tests --dist load --maxschedchunk 1 "${value_tests[@]}"; }

# The comparisons with the peers and the tests of clients, with every string compressed, cold, or both.
stage_values() {
    local code=0
    local -x RINGLANE_TEST_VALUES
    for RINGLANE_TEST_VALUES in compressed cold compressed,cold; do
        echo "RINGLANE_TEST_VALUES=$RINGLANE_TEST_VALUES"
        RINGLANE_SEEDS=${RINGLANE_SEEDS:-$((2 * soak))} rust_tests "${workspace[@]}" --test all -- \
            differential {dump,transactions,scripts,script_scans,undeclared_keys,sort,pipelines}:: || code=1
        with_python_clients tests/python --numprocesses 2 --dist loadfile \
            clients/test_{applications,patterns,redis_py,scripts_of_libraries,transactions,types,upstash}.py || code=1
    done
    return $code
}

# Checks the dependencies against the RustSec database. A new advisory can fail any commit, so CI leaves this out.
stage_advisories() {
    install_cargo_deny || { unavailable "cargo-deny could not be installed" && return; }
    cargo deny fetch db || { unavailable "the database of advisories could not be fetched" && return; }
    cargo deny check advisories
}
