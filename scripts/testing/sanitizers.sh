# Sourced by scripts/test: the long stages that build the code with instrumentation.
# The options for sanitizers are unstable. RUSTC_BOOTSTRAP allows them in the compiler that builds the server.

fuzz_seconds=${TEST_FUZZ_SECONDS:-$((30 * soak))}

# Full optimisation would take longer than the fuzzing, except in a soak.
cargo_fuzz() {
    RUSTC_BOOTSTRAP=1 CARGO_TARGET_DIR=$target/fuzz CARGO_PROFILE_RELEASE_OPT_LEVEL=$((soak > 1 ? 3 : 1)) cargo fuzz "$@"
}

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
    # libFuzzer is written in C++.
    need c++:g++
    command -v cargo-fuzz >/dev/null || cargo install --quiet --locked --debug cargo-fuzz --root "$tools" || return 1
    cargo_fuzz build
}

# Coverage-guided fuzzing of every target, one on each core.
stage_fuzz() {
    export target soak logs fuzz_seconds
    export -f cargo_fuzz fuzz_one pass
    cargo_fuzz list | xargs --max-procs "$(nproc)" --max-args 1 bash -c 'fuzz_one "$0"'
}

# The mailbox between lanes, in every interleaving that loom can make of it.
stage_loom() {
    RUSTFLAGS="--cfg loom" CARGO_TARGET_DIR=$target/loom \
        cargo test --locked --release --manifest-path net/message/loom/Cargo.toml
}

# The crates that have unsafe code and no ring, built with AddressSanitizer.
stage_asan() {
    export RUSTC_BOOTSTRAP=1 RUSTFLAGS=-Zsanitizer=address ASAN_OPTIONS=detect_leaks=1 CARGO_TARGET_DIR=$target/asan
    local cargo_test=(cargo test --locked --no-fail-fast --target "$(rustc -vV | sed -n 's/^host: //p')")
    "${cargo_test[@]}" --profile "$profile" -p ringlane-values -p ringlane-entries -p ringlane-cold -p ringlane-compression \
        -p ringlane-caching -p ringlane-regions -p ringlane-store -p ringlane-resp --lib &&
        # These run the interpreter over a store, including Lua errors that jump over our frames.
        "${cargo_test[@]}" --profile "$profile" -p ringlane-script --features sanitizer --tests &&
        "${cargo_test[@]}" --manifest-path net/message/loom/Cargo.toml
}
