# Sourced by scripts/test: the stages that only `scripts/test long` runs.

fuzz_seconds=${TEST_FUZZ_SECONDS:-120}
chaos_minutes=${TEST_CHAOS_MINUTES:-3}
simulation_seeds=${TEST_SIMULATION_SEEDS:-5000}

# Two test files run at a time, because most tests wait for timers.
in_pairs=(--numprocesses 2 --dist loadfile)

# Every later version must open the files of these commits and join their clusters.
releases=(9c438f5693cbffd2a1e8dafe972bea78e8721eb9 189f4fadb864362d8a2f4e7838a2e86de1daa46f)

# build_release COMMIT BINARY: builds the server of that commit as its users would, outside this clone.
build_release() {
    local sources code
    sources=$(mktemp -d) || return 1
    git archive "$1" | tar -x -C "$sources" &&
        (cd "$sources" && SOURCE_COMMIT=$1 CARGO_TARGET_DIR=target cargo build --release --locked -p ringlane) &&
        install -D "$sources/target/release/ringlane" "$2"
    code=$?
    rm -rf "$sources"
    return $code
}

# Tests this build against the released commits and against the newest tagged release.
stage_upgrade() {
    git cat-file -e "${releases[0]}^{commit}" 2>/dev/null ||
        { skip "the released commits are not in this clone's history (git fetch --unshallow)" && return; }
    local newest commit binary arguments=()
    newest=$(git describe --tags --match 'v[0-9]*' --abbrev=0 2>/dev/null) || newest=${releases[-1]}
    for commit in $(git rev-parse "${releases[@]}" "$newest^{commit}" | uniq); do
        binary=$tools/released/${commit:0:7}/ringlane
        [ -x "$binary" ] || build_release "$commit" "$binary" || return 1
        arguments+=("--released=$binary")
    done
    with_python_clients tests/upgrade "${arguments[@]}"
}

# Installs the last commit from another directory as docs/install.md says, and starts the installed program.
stage_install() {
    local commit version port
    commit=$(git rev-parse HEAD) && scratch=$(mktemp -d) && cd "$scratch" || return 1
    trap 'kill $(jobs -p) 2>/dev/null; rm -rf "$scratch"' EXIT
    env -u CARGO_TARGET_DIR -u SOURCE_COMMIT cargo install --git "file://$root" --locked ringlane --root "$scratch" || return 1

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

# The simulators with more seeds than the usual run gives them. The cluster simulator gets new seeds in each run.
stage_simulation() {
    local code=0 from
    from=$(date +%s)000
    "$target/$profile/ringlane-cluster-sim" --seeds "$simulation_seeds" --from "$from" &&
        pass "$simulation_seeds simulated clusters from seed $from" || code=1
    "$target/$profile/ringlane-cluster-sim" --operations --seeds $((simulation_seeds / 10)) --from "$from" &&
        pass "$((simulation_seeds / 10)) simulated operations from seed $from" || code=1
    "$target/$profile/ringlane-cluster-sim" --regions --seeds "$simulation_seeds" --from "$from" &&
        pass "$simulation_seeds simulations of three regions from seed $from" || code=1
    TEST_NODES=100 RINGLANE_SEEDS=$((simulation_seeds / 50)) rust_tests "${workspace[@]}" --test seeds -- zones_fail many_nodes || code=1
    RINGLANE_SEEDS=$((simulation_seeds / 50)) rust_tests "${workspace[@]}" --test seeds -- the_load_is || code=1
    RINGLANE_SEEDS=$simulation_seeds rust_tests "${workspace[@]}" --test recovery -- random_faults || code=1
    RINGLANE_SEEDS=$simulation_seeds rust_tests "${workspace[@]}" --lib -- journal::tests::crashes || code=1
    RINGLANE_SEEDS=$simulation_seeds rust_tests "${workspace[@]}" --lib -- lane::turn::stepped || code=1
    RINGLANE_SEEDS=$((simulation_seeds / 10)) rust_tests "${workspace[@]}" --lib -- cluster_tests::caching::no_seed || code=1
    RINGLANE_SEEDS=$((simulation_seeds * 4)) rust_tests "${workspace[@]}" --lib -- lane::turn::simulation::{the_,hot_,cold_} || code=1
    RINGLANE_SEEDS=$((simulation_seeds / 10)) rust_tests "${workspace[@]}" --lib -- contending_commands shared_links::seeds || code=1
    RINGLANE_SEEDS=$((simulation_seeds / 25)) rust_tests "${workspace[@]}" --lib -- tests::{cold,compression}::model read_ahead:: || code=1
    return $code
}

stage_long_chaos() {
    local code=0
    stage_chaos --minutes "$chaos_minutes" --nodes 3 --layout spread --journal --io epoll || code=1
    stage_chaos --minutes "$chaos_minutes" --nodes 5 --layout spread --no-journal --io auto || code=1
    stage_chaos --minutes "$chaos_minutes" --nodes 3 --layout single --journal --io auto || code=1
    stage_chaos --minutes "$chaos_minutes" --nodes 5 --layout single --no-journal --io epoll || code=1
    return $code
}

# Checks how soon clients are served again after a failure. Nothing else may run meanwhile.
stage_availability() {
    stage_chaos availability --rounds "${TEST_AVAILABILITY_ROUNDS:-1}"
}

# Kills the primary of the layout `single` again and again, under transfers between its lanes.
stage_failovers() {
    TEST_KILLS=${TEST_KILLS:-200} with_python_clients tests/clients/python test_single_stream.py -k no_sum_is_off
}

# Lints and builds the steady program of go-redis.
build_go_redis() {
    has_go || { skip "go-redis needs Go, or micromamba, which fetches it" && return; }
    [ -n "$(debian_source)" ] || { skip "go-redis comes from Debian sid, and this machine has no Debian source" && return; }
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
        from_npm tests/clients/node && with_python_clients tests/clients/python -s test_client_recovery.py || code=1
    return $code
}

# Kills a standalone server with a journal again and again, under load and during rewrites.
# It also runs the recoveries of clusters, and the other client tests that take too long for the usual run.
stage_restarts() {
    install_for_python_tests && install_redis_py_suite || return 1
    TEST_KILLS=${TEST_KILLS:-200} with_python_clients tests/clients/python "${in_pairs[@]}" \
        test_journal.py test_cluster_recovery.py test_moving_in.py -k 'a_kill_under_load or cluster_recovery or moving_in' &&
        with_python_clients tests/clients/python "${in_pairs[@]}" -m long \
            --ignore=test_{client_recovery,cluster_recovery,moving_in,scaling,zones,copies}.py \
            --ignore-glob='test_regions*' --ignore-glob='test_*memory*' --ignore=test_{pages,address_space}.py
}

# The long tests of maxmemory. They use the release build, because the code of the test build takes 6 MB more.
stage_memory() {
    install_pages
    cargo build --release --locked -p ringlane || return 1
    RINGLANE_BINARY=$target/release/ringlane with_python_clients tests/clients/python -m long \
        test_{memory_limit,{lane,save,restart,buffer}_memory,pages,address_space}.py
}

# The long tests of zones, scaling and regions, with real processes.
stage_regions() {
    need ip:iproute2
    TEST_REGION_SECONDS=${TEST_REGION_SECONDS:-300} with_python_clients tests/clients/python "${in_pairs[@]}" -m long \
        test_{scaling,zones,copies,regions}.py test_regions_{chaos,cluster,counters,disk,invalidation,links,outages}.py
}

# The comparisons with the peers and the tests of clients, with every string compressed, cold, or both.
stage_values() {
    local code=0
    local -x RINGLANE_TEST_VALUES
    for RINGLANE_TEST_VALUES in compressed cold compressed,cold; do
        echo "RINGLANE_TEST_VALUES=$RINGLANE_TEST_VALUES"
        rust_tests "${workspace[@]}" --test all -- \
            differential {dump,transactions,scripts,script_scans,undeclared_keys,sort,pipelines}:: || code=1
        with_python_clients tests/clients/python \
            test_{applications,patterns,redis_py,scripts_of_libraries,transactions,types,upstash}.py || code=1
    done
    return $code
}

# Runs one fuzz target, with a log of its own. Its corpus is kept for the next run.
fuzz_one() {
    local name=$1 log=$logs/fuzz-$1.log dictionary=()
    [ ! -e "fuzz/$name.dict" ] || dictionary=(-dict="fuzz/$name.dict")
    mkdir -p "fuzz/corpus/$name"
    if cargo +nightly fuzz run "$name" "fuzz/corpus/$name" "fuzz/seeds/$name" -- \
        "${dictionary[@]}" -max_total_time="$fuzz_seconds" -max_len=4096 -timeout=20 >"$log" 2>&1; then
        pass "$name: $(grep '^Done ' "$log")"
    else
        echo "error: the fuzz target $name failed; the end of $log:"
        tail -n 60 "$log"
        return 1
    fi
}

# Coverage-guided fuzzing of every target, one on each core.
stage_fuzz() {
    has_nightly || { skip "cargo-fuzz needs a nightly toolchain (rustup toolchain install nightly)" && return; }
    # libFuzzer is written in C++.
    need c++:g++
    command -v cargo-fuzz >/dev/null || cargo install --quiet --locked cargo-fuzz --root "$tools" || return 1
    export CARGO_TARGET_DIR=$target/fuzz logs fuzz_seconds
    export -f fuzz_one pass
    cargo +nightly fuzz build || return 1
    cargo +nightly fuzz list | xargs --max-procs "$(nproc)" --max-args 1 bash -c 'fuzz_one "$0"'
}

# The mailbox between lanes, in every interleaving that loom can make of it.
stage_loom() {
    RUSTFLAGS="--cfg loom" CARGO_TARGET_DIR=$target/loom \
        cargo test --locked --release --manifest-path net/message/loom/Cargo.toml
}

stage_asan() {
    if has_nightly; then
        sanitizer_tests
    else
        skip "AddressSanitizer needs a nightly toolchain (rustup toolchain install nightly); valgrind ran instead"
        need valgrind:valgrind
        valgrind_tests
    fi
}

# The crates that have unsafe code and no ring, built with AddressSanitizer.
sanitizer_tests() {
    export RUSTFLAGS=-Zsanitizer=address ASAN_OPTIONS=detect_leaks=1 CARGO_TARGET_DIR=$target/asan
    local cargo_test=(cargo +nightly test --locked --no-fail-fast --target "$(rustc -vV | sed -n 's/^host: //p')")
    "${cargo_test[@]}" --profile "$profile" -p ringlane-values -p ringlane-entries -p ringlane-cold -p ringlane-compression \
        -p ringlane-caching -p ringlane-regions -p ringlane-store -p ringlane-resp --lib &&
        # These run the interpreter over a store, including Lua errors that jump over our frames.
        "${cargo_test[@]}" --profile "$profile" -p ringlane-script --features sanitizer --tests &&
        "${cargo_test[@]}" --manifest-path net/message/loom/Cargo.toml
}

# Their unit tests under valgrind, which is slower, so the property tests try fewer cases.
valgrind_tests() {
    local binary binaries
    binaries=$(cargo test --locked "${workspace[@]}" --tests --profile "$profile" --no-run --message-format=json |
        sed -nE '/"name":"ringlane_(values|entries|caching|cold|compression|regions|store|resp|script)".*"test":true/s/.*"executable":"([^"]+)".*/\1/p')
    [ -n "$binaries" ] || fail "error: no test binaries were found"
    for binary in $binaries; do
        PROPTEST_CASES=4 valgrind --quiet --error-exitcode=9 --leak-check=full \
            --errors-for-leak-kinds=definite --show-leak-kinds=definite "$binary" --test-threads=1 || return 1
    done
}
