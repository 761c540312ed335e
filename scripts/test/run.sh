#!/usr/bin/env bash
# Runs the tests that any user can run, and those of the crates for which this user has the privileges.
# Usage: test/run.sh [PARTS OF THE TESTS' NAMES]
set -euo pipefail
cd "$(dirname "$0")/../.."
say() { printf '\n==> [%d:%02d] %s\n' $((SECONDS / 60)) $((SECONDS % 60)) "$*"; }
# A user's PATH often lacks the databases' servers.
PATH=$PATH:/usr/sbin:/sbin
# The databases' user must reach the tests' folders, and no test may find a real cluster.
umask 022
unset TRINE_API TRINE_CA TRINE_TOKEN

say "Looking at this machine"
command -v cargo >/dev/null || { echo "error: Rust is missing: see https://rustup.rs" >&2; exit 1; }
bash scripts/install.sh postgres mariadb jq python
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
left_out=()
# Tries what the tests $1 need, because neither a user id nor a capability says what a sandbox allows.
can() {
    local said
    said=$("${@:3}" 2>&1) && return
    left_out+=("$1: they need $2${said:+ (${said%%$'\n'*})}")
    return 1
}
# shellcheck disable=SC2016 # The inner shell expands the variable.
mount_fuse='exec 3<>/dev/fuse && mount -i -t fuse -o fd=3,rootmode=40000,user_id=0,group_id=0 probe "$0"'
mapped=()
[ "$(id -u)" -eq 0 ] || mapped=(--map-root-user)
skipped=(slow by_hand) targets=(--tests)
can "the tests with files of another user" root \
    install -o 1 -g 1 /dev/null "$work/file" || skipped+=(as_root)
can "the tests of commands that find /var/lib/trine" "a mount namespace" \
    unshare "${mapped[@]}" --mount mount --bind "$work" /var/lib || skipped+=(with_mounts)
if can "the tests that mount a volume" "root with CAP_SYS_ADMIN, and /dev/fuse" \
    unshare --mount sh -c "$mount_fuse" "$work"; then
    targets+=(--test=mount)
else
    skipped+=(with_fuse)
fi
report() {
    printf 'LEFT OUT: %s\n' "${left_out[@]}" \
        "faults of networks and disks, and the slow tests: they need root and hours (make test-all)"
}
report
if [ -n "${TRINE_TEST_STRICT:-}" ] && [ ${#left_out[@]} -gt 0 ]; then
    echo "error: this run may leave out only the slow tests: run it as root, with all capabilities" >&2
    exit 1
fi

say "Building"
# Always name the whole workspace: with `-p`, cargo chooses other features and builds dependencies again.
for target in "${targets[@]}"; do cargo build --workspace --bins "$target"; done

say "Testing"
arguments=(--include-ignored "$@") failed=0
for module in "${skipped[@]}"; do arguments+=(--skip "$module::"); done
# nextest is faster, and ends a test that hangs. To compile it would take longer than it saves.
runner=(test)
if cargo nextest --version >/dev/null 2>&1; then
    runner=(nextest run --no-tests=pass --test-threads="${TRINE_TESTS_AT_ONCE:-$(($(nproc) + 1))}")
fi
for target in "${targets[@]}"; do
    cargo "${runner[@]}" --workspace "$target" --no-fail-fast --color=never -- "${arguments[@]}" 2>&1 |
        tee -a "$work/output" || failed=1
done
say "Result"
report
awk '/^test .* FAILED$|^ +FAIL \[/ && !seen[$0]++ { print }
    /^test result: / { passed += $4; failed += $6 }
    sub(/^ *Summary \[.*\] /, "") { passed += $4; failed += $1 - $4 }
    END { printf "%d passed, %d failed\n", passed, failed; exit passed + failed == 0 }' "$work/output" ||
    [ "$failed" -eq 1 ] || {
    echo "error: none of these tests has such a name. For the slow ones: make test-all ONLY='$*'" >&2
    exit 1
}
[ "$failed" -eq 0 ] || { echo "error: a test or its program has failed: see above" >&2; exit 1; }
