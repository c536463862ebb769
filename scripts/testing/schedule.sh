# Sourced by scripts/test: selects stages, and runs them in the foreground or beside others.

is_among() { [[ " ${*:2} " == *" $1 "* ]]; }

# select_stages "STAGE..." NAME...: sets `selected` to the named stages and their builds, or to all, in the given order.
select_stages() {
    local name known wanted=
    read -ra known <<<"$1"
    for name in "${@:2}"; do
        if ! is_among "$name" "${known[@]}"; then
            ! is_among "$name" "${long_stages[@]}" || fail "'$name' is a long stage; run: scripts/test long $name"
            fail "there is no stage '$name' here; choose from: ${known[*]}"
        fi
        wanted+=" $name $(builds_for "$name")"
    done
    selected=()
    for name in "${known[@]}"; do
        if [ -z "$wanted" ] || is_among "$name" "$wanted"; then selected+=("$name"); fi
    done
}

# Runs those of these stages that have no result yet. One whose programs could not be built is skipped.
run() {
    local name build command
    for name in "$@"; do
        ! has_result "$name" || continue
        command=("stage_${name//-/_}")
        for build in $(builds_for "$name"); do
            ! has_failed "$build" || command=(skip "the stage $build failed")
        done
        stage "$name" "${command[@]}"
    done
}

# Runs stages in the background, with only the CPU time that the other stages leave while they wait.
run_when_idle() {
    # Job control gives it a process group of its own, which ends with this script.
    set -m
    (
        chrt --idle --pid 0 "$BASHPID" 2>/dev/null
        run "$@"
    ) &
    set +m
    idle_job=$!
    trap 'kill -- -"$idle_job" 2>/dev/null' EXIT
}

wait_for_idle_stages() {
    wait "$idle_job"
    trap - EXIT
}
