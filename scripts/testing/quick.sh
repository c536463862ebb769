# Sourced by scripts/test: `scripts/test quick FILTER...` builds the tests of few crates, incrementally, and runs them.

workspace_crates() { sed -n '/^members = \[/,/^\]/s/^ *"\(.*\)",$/\1/p' Cargo.toml; }

package_of() { sed -n '0,/^name = /s/^name = "\(.*\)"$/\1/p' "$1/Cargo.toml"; }

# Prints the crate that a word names, by its directory, its package, or a path with a slash or a dot.
crate_named() {
    local crate path=
    [[ $1 != *[./]* ]] || path=$(cd "$called_in" && realpath --quiet -e --relative-to="$root" -- "$1")
    for crate in $(workspace_crates); do
        if [[ $1 == "$crate" || $1 == "$(package_of "$crate")" || $path/ == "$crate"/* ]]; then
            echo "$crate" && return
        fi
    done
    return 1
}

# Whether a crate may have a test whose name contains the filter: each part of the filter occurs in the name of one of
# its modules or tests. This reads the sources, because asking the test programs would mean building them all.
may_have_test() {
    local names part
    names=$(find "$1" -name '*.rs' -exec awk '
        /^ *#\[([a-z_]+::)?test[](]/ { is_test = 1 }
        match($0, /^ *(pub[^ ]* )?mod [a-z0-9_]+/) || (is_test && match($0, /^ *(async )?fn [a-z0-9_]+/)) {
            print words[split(substr($0, 1, RLENGTH), words, " ")]; is_test = 0
        }' {} +)
    for part in ${2//:/ }; do
        [[ $names == *"$part"* ]] || return 1
    done
}

run_quick() {
    local word crate crates=() filters=() packages=()
    [ $# -gt 0 ] || fail "name a crate, a part of a test's name, or both: scripts/test quick net/serve pubsub"
    for word in "$@"; do
        if crate=$(crate_named "$word"); then
            crates+=("$crate")
        elif [[ $word =~ ^[A-Za-z0-9_:]+$ ]]; then
            filters+=("$word")
        else
            fail "'$word' is neither a crate nor a part of a test's name; the crates are: $(workspace_crates | xargs)"
        fi
    done
    if [ ${#crates[@]} -eq 0 ]; then
        for crate in $(workspace_crates); do
            for word in "${filters[@]}"; do
                may_have_test "$crate" "$word" && crates+=("$crate") && break
            done
        done
        [ ${#crates[@]} -gt 0 ] || fail "no Rust test has '${filters[*]}' in its name"
    fi
    for crate in "${crates[@]}"; do packages+=(--package "$(package_of "$crate")"); done
    prepare_rust
    say "testing ${crates[*]}"
    begin_run quick
    stage quick stage_quick "${packages[@]}" --tests -- "${filters[@]}"
    summarize 1
}

stage_quick() {
    CARGO_INCREMENTAL=1 CARGO_PROFILE_TEST_SERVER_CODEGEN_UNITS=256 rust_tests "$@" || return 1
    # Unlike nextest, cargo test succeeds when no test matches.
    [[ $(count_tests "$logs/quick.log") != "0 0 "* ]] || fail "error: no test matches"
}
