# Sourced by scripts/test: the long stages that build the code with instrumentation.

fuzz_seconds=${TEST_FUZZ_SECONDS:-$((30 * soak))}

# Full optimisation would take longer than the fuzzing, except in a soak.
cargo_fuzz() { CARGO_TARGET_DIR=$target/fuzz CARGO_PROFILE_RELEASE_OPT_LEVEL=$((soak > 1 ? 3 : 1)) cargo +nightly fuzz "$@"; }

# Runs one fuzz target, with a log of its own. Its corpus is kept for the next run.
fuzz_one() {
    local name=$1 log=$logs/fuzz-$1.log dictionary=()
    [ ! -e "fuzz/$name.dict" ] || dictionary=(-dict="fuzz/$name.dict")
    mkdir -p "fuzz/corpus/$name"
    if cargo_fuzz run "$name" "fuzz/corpus/$name" "fuzz/seeds/$name" -- \
        "${dictionary[@]}" -max_total_time="$fuzz_seconds" -max_len=4096 -timeout=20 >"$log" 2>&1; then
        pass "$name: $(grep '^Done ' "$log")"
    else
        echo "error: the fuzz target $name failed; the end of $log:"
        tail -n 60 "$log"
        return 1
    fi
}

stage_fuzz_build() {
    has_nightly || return 0
    # libFuzzer is written in C++.
    need c++:g++
    command -v cargo-fuzz >/dev/null || cargo install --quiet --locked --debug cargo-fuzz --root "$tools" || return 1
    cargo_fuzz build
}

# Coverage-guided fuzzing of every target, one on each core.
stage_fuzz() {
    has_nightly || { unavailable "cargo-fuzz needs a nightly toolchain (rustup toolchain install nightly)" && return; }
    export target soak logs fuzz_seconds
    export -f cargo_fuzz fuzz_one pass
    cargo_fuzz list | xargs --max-procs "$(nproc)" --max-args 1 bash -c 'fuzz_one "$0"'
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
        unavailable "AddressSanitizer needs a nightly toolchain (rustup toolchain install nightly); valgrind ran instead"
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
