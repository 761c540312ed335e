#!/usr/bin/env bash
# Tests each parser of bytes from outside with new inputs, for FUZZ_SECONDS each (default: 60), as many at a
# time as there are processors. The arguments name targets in fuzz/src/bin. Default: all targets.
#
# A target that passes prints one line. An input that breaks a target ends the target's run. The script keeps
# this input, and prints its path and the command that runs it again. KEEP=1 adds the inputs that reach more
# code to fuzz/corpus.
set -euo pipefail
cd "$(dirname "$0")/../.."
bash scripts/install.sh fuzz
work=${CARGO_TARGET_DIR:-$PWD/target}/fuzz
host=$(rustc -vV | sed -n 's/^host: //p')
# libFuzzer follows the code's branches and comparisons. The stable compiler can count them, too.
coverage=(level=4 inline-8bit-counters pc-table trace-compares)
export RUSTFLAGS="-Cpasses=sancov-module ${coverage[*]/#/-Cllvm-args=-sanitizer-coverage-}"
# The targets use the same versions of the dependencies as trine.
cp Cargo.lock fuzz/Cargo.lock
cargo build --release --manifest-path fuzz/Cargo.toml --target "$host" --target-dir "$work"

# Runs one target.
fuzz() {
    local target=$1 status=0 input
    local program=$programs/$target found=$work/found/$target log=$work/log/$target
    mkdir -p "$found"
    "$program" "$found" "fuzz/corpus/$target" -max_total_time="$FUZZ_SECONDS" -timeout=10 -rss_limit_mb=4096 \
        -artifact_prefix="$work/failures/$target-" -print_final_stats=1 -verbosity=0 >"$log" 2>&1 || status=$?
    # Only one target prints at a time.
    exec 9>"$work/lock"
    flock 9
    if [ "$status" -eq 0 ]; then
        echo "passed: $target ($(sed -n 's/^stat::number_of_executed_units: *//p' "$log") inputs)"
        return
    fi
    printf '\nFAILED: %s (exit code %s). The end of %s:\n\n' "$target" "$status" "$log"
    tail -n 40 "$log"
    # libFuzzer also writes inputs that are only slow. The last input is the one that ended the run.
    input=$(sed -n 's/^.*Test unit written to //p' "$log" | tail -n 1)
    [ -z "$input" ] || printf '\nThis input broke %s: %s\nTo run the input again:\n    %s %s\n\n' \
        "$target" "$input" "$program" "$input"
    return 1
}
export -f fuzz
export work programs=$work/$host/release FUZZ_SECONDS=${FUZZ_SECONDS:-60}

[ $# -gt 0 ] || set -- $(basename -s .rs fuzz/src/bin/*.rs)
mkdir -p "$work/failures" "$work/log"
printf '\n==> Fuzzing %s targets for %s s each, %s at a time\n' $# "$FUZZ_SECONDS" "$(nproc)"
failed=0
printf '%s\n' "$@" | xargs -P "$(nproc)" -I '{}' bash -c 'fuzz "$1"' fuzz '{}' || failed=1
if [ -n "${KEEP:-}" ]; then
    for target; do "$programs/$target" -merge=1 "fuzz/corpus/$target" "$work/found/$target"; done
fi
if [ "$failed" -ne 0 ]; then
    echo "error: inputs broke targets, see above; docs/internals/testing.md says what to do with them" >&2
    exit 1
fi
