# Sourced by scripts/test: runs a stage, counts its tests from its log, and prints the summary.
#
# Each stage leaves NAME.log in $logs. The counts of this run are kept in $results, because stages run in subshells:
# NAME.counts has the numbers, NAME.skips a count and a reason on each line, NAME.times the seconds of each test, and
# NAME.rust-skips the lines that tests/support/src/skips.rs writes.

# Runs that get the same directory in TEST_RESULTS count as one. The runs that tests start must not inherit it.
shared_results=${TEST_RESULTS:-}
unset TEST_RESULTS
results=${shared_results:-$logs/results.$$}

# begin_run NAME...: records which stages must leave a result.
begin_run() {
    # An interrupted run with the same process id may have left the directory.
    [ -n "$shared_results" ] || rm -rf "$results"
    mkdir -p "$results"
    [ -e "$results/began" ] || echo $(($(date +%s) - SECONDS)) >"$results/began"
    printf '%s\n' "$@" >>"$results/stages"
}

# skip REASON: called by a stage that cannot run, in whole or in part.
skip() { echo "SKIPPED [1] $*"; }

# unavailable REASON: a skip because a tool cannot be installed. scripts/release names such a stage as not run.
unavailable() { skip "unavailable: $*"; }

# pass WHAT: called by a stage for a check that no test runner counts.
pass() { echo "PASSED $*"; }

# Prints the passed and failed tests in a log, and the seconds for which cargo compiled.
count_tests() {
    awk '
        function before(word,   i) { for (i = 2; i <= NF; i++) if ($i ~ "^" word) return $(i - 1); return 0 }
        /^test result: / { passed += before("passed"); failed += before("failed") }  # cargo test
        /^ +Summary \[/ { passed += before("passed"); failed += before("failed") + before("timed") }  # nextest
        /^(=+ )?[0-9]+ (passed|failed|skipped|error).* in [0-9.]+s/ {  # pytest
            passed += before("passed"); failed += before("failed") + before("error")
        }
        /^# pass [0-9]+$/ { passed += $3 }  # node --test
        /^# (fail|cancelled) [0-9]+$/ { failed += $3 }
        /^PASSED / { passed += 1 }  # `pass`
        /^ +Finished .* in / { compiled += $NF + ($(NF - 1) ~ /^[0-9]+m$/ ? 60 * $(NF - 1) : 0) }
        END { printf "%d %d %d\n", passed, failed, compiled }
    ' "$1"
}

# times_in_log LOG STAGE: prints the seconds, the stage and the name of each test whose runner has reported a time.
times_in_log() {
    awk -v stage="$2" '
        /^ +(PASS|FAIL|LEAK|TIMEOUT) \[ *[0-9.]+s\]/ { sub(/^[^[]*\[ */, ""); of[$(NF - 1) " " $NF] = $1 + 0 }  # nextest
        /^[0-9.]+s (setup|call|teardown) / { seconds = $1; sub(/^[^ ]+ [a-z]+ +/, ""); of[$0] += seconds }  # pytest
        /^ *(not )?ok [0-9]+ - / { sub(/^[^-]*- /, ""); last = $0 }  # node --test
        /^ +duration_ms: / { of[last] = $2 / 1000 }
        /^ +type: .suite.$/ { delete of[last] }
        END { for (name in of) printf "%7.1f s  %s: %s\n", of[name], stage, name }
    ' "$1"
}

# Prints a count and a reason for each skip in a log. pytest reports skips as `skip` does, with a place before the reason.
skips_in_log() {
    sed -nE -e 's/^SKIPPED \[([0-9]+)\] ([^ ]+\.py(:[0-9]+)?: )?/\1 /p' -e 's/^ *ok [0-9]+ - .* # SKIP ?/1 /p' "$1"
}

# Prints a count and a reason for the skips that Rust tests recorded. A test with several reasons counts once.
skips_of_rust() {
    sort -u "$1" | awk -F '\t' '
        { reasons[$1] = $1 in seen ? reasons[$1] "; " $2 : $2; seen[$1] }
        END { for (test in reasons) print 1, reasons[test] }'
}

sum_of_counts() { awk '{ sum += $1 } END { print sum + 0 }'; }

show_failure() {
    # The lines after a match hold the message of a panic, or what node expected.
    grep -E -A 3 '^(error|warning|E  |FAILED| *not ok| +error:|---- |Diff in|==[0-9]+==)|panicked at' "$1" | head -80 >&2
    say "-- the end of $1:"
    tail -n 40 "$1" >&2
    [ "$(free_mb)" -ge 200 ] || say "-- the disk is full: $(free_mb) MB are free for $target"
}

# stage NAME COMMAND...: runs the command and records its counts. A stage that reports no tests counts as one test.
stage() {
    local name=$1 log=$logs/$1.log result=$results/$1 begin=$SECONDS code passed failed skipped compiled
    local TIMEFORMAT='%0U + %0S'
    shift
    : >"$result.rust-skips"
    say "== $name"
    # The outer subshell has no other children, so the time is that of this stage alone.
    (time { (TEST_SKIPS_FILE=$result.rust-skips "$@") >"$log" 2>&1; }) 2>"$result.cpu"
    code=$?
    times_in_log "$log" "$name" >"$result.times"
    read -r passed failed compiled < <(count_tests "$log")
    skips_of_rust "$result.rust-skips" >"$result.skips"
    # The test runner has counted these as passed.
    passed=$((passed - $(sum_of_counts <"$result.skips")))
    skips_in_log "$log" >>"$result.skips"
    skipped=$(sum_of_counts <"$result.skips")
    [ $code -eq 0 ] && [ $((passed + failed + skipped)) -eq 0 ] && passed=1
    [ $code -ne 0 ] && [ "$failed" -eq 0 ] && failed=1
    [ "$failed" -eq 0 ] || show_failure "$log"
    echo "$passed $failed $skipped $((SECONDS - begin)) $compiled $(($(tail -n 1 "$result.cpu")))" >"$result.counts"
    say "   $name: $passed passed, $failed failed, $skipped skipped, $((SECONDS - begin)) s"
}

has_result() { [ -e "$results/$1.counts" ]; }

has_failed() { [ "$(cut -d ' ' -f 2 "$results/$1.counts")" != 0 ]; }

print_row() { printf '%-14s %6s %7s %8s %8s %10s %6s %7s\n' "$@"; }

print_skips() {
    [ ! -e "$results/$1.skips" ] || awk -v stage="$1" '
        { count = $1; sub(/^[0-9]+ /, ""); counts[$0] += count }
        END { for (reason in counts) printf "%s skipped %d: %s\n", stage, counts[reason], reason }
    ' "$results/$1.skips" | sort
}

# summarize BUDGET-MINUTES: prints the slowest tests, each stage's counts and share of the budget, the reasons for skips,
# and the total. Fails if a test did, but never because of a time.
summarize() {
    local budget=$(($1 * 60)) names name passed failed skipped seconds compiled cpu total=(0 0 0)
    mapfile -t names < <(awk '!seen[$0]++' "$results/stages")
    LC_ALL=C sort -rn "$results"/*.times | sed -n '1s/^/\nThe slowest tests:\n/; 1,10p'
    echo
    print_row stage passed failed skipped seconds compiling CPU budget
    for name in "${names[@]}"; do
        if ! read -r passed failed skipped seconds compiled cpu 2>/dev/null <"$results/$name.counts"; then
            say "error: the stage $name left no result: it was killed, or the disk is full"
            passed=0 failed=1 skipped=0 seconds=0 compiled=0 cpu=0
        fi
        print_row "$name" "$passed" "$failed" "$skipped" "$seconds" "$compiled" "$cpu" "$((100 * seconds / budget))%"
        total=($((total[0] + passed)) $((total[1] + failed)) $((total[2] + skipped)))
    done
    for name in "${names[@]}"; do print_skips "$name"; done
    seconds=$(($(date +%s) - $(cat "$results/began")))
    [ -n "$shared_results" ] || rm -rf "$results"
    echo "The run took $((seconds / 60)) min $((seconds % 60)) s, which is $((100 * seconds / budget))% of its budget of $1 min."
    echo "${total[0]} passed, ${total[1]} failed, ${total[2]} skipped"
    [ "${total[1]}" -eq 0 ]
}

free_mb() { df -Pm "$logs" | awk 'NR == 2 { print $4 }'; }
