#!/usr/bin/env bash
# Installs what the tests of a tier need, runs them, and names the most expensive ones.
# Usage: test.sh [--tier ci|soak] [ARGUMENTS OF NEXTEST, such as parts of the tests' names]
set -euo pipefail
cd "$(dirname "$0")/.."
say() { printf '\n==> [%d:%02d] %s\n' $((SECONDS / 60)) $((SECONDS % 60)) "$*"; }
tier=default
if [ "${1:-}" = --tier ]; then
    tier=${2:-}
    shift
    [[ $tier =~ ^(ci|soak)$ ]] || { echo "error: --tier is ci or soak" >&2; exit 2; }
    shift
fi
target=$(realpath -m "${CARGO_TARGET_DIR:-target}")

bash scripts/install.sh tests
cargo nextest --version >/dev/null 2>&1 || cargo install --locked --debug cargo-nextest@0.9.143
say "Building"
# Always name the whole workspace: with `-p`, cargo chooses other features and builds dependencies again.
cargo build --workspace --bins --tests

if [ "$tier" != default ]; then
    say "Installing other servers and versions"
    bash scripts/install.sh ci deb machines
    bash scripts/machines.sh prepare &
    machines=$!
    bash scripts/mysql-for-tests.sh
    for other in --mariadb 8.0 8.4; do bash scripts/mysql-for-tests.sh "$other"; done
    for version in 17 18; do bash scripts/postgres-for-tests.sh "$version"; done
    bash scripts/patroni-for-tests.sh
    bash scripts/cloud-init-for-tests.sh
    for server in moto localbucket s3rver azurite; do bash scripts/s3-for-tests.sh "$server"; done
    bash scripts/drivers-for-tests.sh
    [ "$tier" != soak ] || bash scripts/presets-for-tests.sh
    [ "$tier" != soak ] || bash scripts/patroni-for-tests.sh --program
    bash scripts/previous-version.sh --build
    wait "$machines"
fi
# The number of simulated clusters for each kind of database.
if [ "$tier" = soak ]; then export TRINE_SIM_SEEDS=${TRINE_SIM_SEEDS:-1000}; fi

# A test fails if the machine lacks something. Only a person's `make test` leaves such tests out instead,
# and nextest counts them as skipped.
if [ "$tier" = default ] && [ -z "${CI:-}" ] && [ ! -w /dev/fuse ]; then
    say "SKIPPED: the tests that mount a volume, because this user can't open /dev/fuse"
    set -- -E 'not (binary(mount) or (kind(test) and test(/(^|::)volume\w*::/)))' "$@"
fi

# A cluster's agents take their share of the processors first, however little its test gets done. So more
# clusters than processors starve each other. In `make test`, the simulation takes the further place.
at_once=$(nproc)
[ "$tier" != default ] || at_once=$((at_once + 1))
at_once=${TRINE_TESTS_AT_ONCE:-$at_once}
# A scenario takes half the time in memory, and shows the same: its power-off is a kill, which no unflushed
# write notices. `make soak` keeps the delays of a real disk.
free_gib=$(awk '/^MemAvailable/ { print int($2 / 2^20) }' /proc/meminfo)
memory=
if [ "$tier" != soak ] && [ -z "${TRINE_TEST_DIR:-}" ] && [ "$(id -u)" -eq 0 ] &&
    [ "$free_gib" -ge $((3 * at_once)) ]; then
    memory=/var/tmp/trine-memory
    mkdir -p "$memory"
    if mountpoint -q "$memory"; then umount "$memory" || true; fi
    mountpoint -q "$memory" || mount -t tmpfs -o mode=755 tmpfs "$memory"
    export TRINE_TEST_DIR=$memory
fi

export TRINE_TEST_TIMES=$target/test-times-$tier.tsv
printf 'wall\tcpu\tset-up\tpackage\ttest\n' >"$TRINE_TEST_TIMES"
host=$(rustc -vV | sed -n 's/^host: //p')
say "Testing"
failed=0
# A killed PostgreSQL leaves a System V segment behind, and a machine has only 4096 of them.
NEXTEST_TEST_THREADS=$at_once bash scripts/as-root.sh cargo nextest run --workspace --profile "$tier" \
    --config "target.$host.runner=['unshare', '--ipc', '$target/debug/trine-timed']" "$@" || failed=1
[ "$tier" = default ] || bash scripts/docker-for-tests.sh down || true
# The folders of failed scenarios stay until the next run.
if [ -n "$memory" ] && [ "$failed" -eq 0 ] && [ -z "${TRINE_TEST_KEEP:-}" ]; then umount "$memory" || true; fi
say "The most expensive tests, in seconds. All are in $TRINE_TEST_TIMES"
head -n 1 "$TRINE_TEST_TIMES"
tail -n +2 "$TRINE_TEST_TIMES" | sort -rnk 2 | sed -n 1,10p
exit "$failed"
