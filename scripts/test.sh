#!/usr/bin/env bash
# Runs all checks and tests: formatting, clippy, the crates' own tests, then faults on real processes.
# The arguments select fault tests by name.
set -euo pipefail
cd "$(dirname "$0")/.."
say() { printf '\n==> [%d:%02d] %s\n' $((SECONDS / 60)) $((SECONDS % 60)) "$*"; }

bash scripts/install.sh tests
# Only Debian's unstable suite has MySQL. The suite changes, and some networks can't reach it.
if ! mysql=$(bash scripts/mysql-for-tests.sh); then
    say "NO MYSQL HERE: the tests on MySQL print NOT TRIED"
else
    printf 'MySQL for the tests: %s\n' "$(head -n 1 <<<"$mysql")"
fi

if ! bash scripts/patroni-for-tests.sh; then
    say "NO HAPROXY.CFG OF PATRONI HERE: the test with HAProxy prints NOT TRIED"
fi

if ! bash scripts/s3-for-tests.sh; then
    say "NO S3 SERVER HERE: the test with S3 prints NOT TRIED"
fi

for server in localbucket s3rver azurite; do
    bash scripts/s3-for-tests.sh "$server" ||
        say "NO ${server^^} HERE: the store's tests with it print NOT TRIED"
done

if [ "${NEXTEST_PROFILE:-}" = soak ]; then
    # The upgrade test starts with this version.
    bash scripts/previous-version.sh --build
    # The number of simulated clusters for each kind of database.
    export TRINE_SIM_SEEDS=${TRINE_SIM_SEEDS:-1000}
fi

say "Formatting, names and dependencies"
cargo fmt --all --check
bash scripts/check-style.sh
bash scripts/check-dependencies.sh
say "Clippy"
cargo clippy --workspace --all-targets -- -D warnings
say "Building"
# With `--bins`, cargo leaves out the features that only tests use, and the tests compile everything again.
cargo build --workspace --all-targets

# Always name the whole workspace, and select tests by expressions: with `-p`, cargo chooses other features
# and builds dependencies again. After a failure, the other tests still run.
failed=0
if cargo nextest --version >/dev/null 2>&1; then
    # Tests with databases mostly wait, so three of them fit on two processors.
    at_once=${TRINE_TESTS_AT_ONCE:-3}
    say "The crates' own tests"
    cargo nextest run --workspace -E 'not package(trine-tests)' "-j$(($(nproc) + 1))" --no-fail-fast ||
        failed=1
    say "Faults on real processes, $at_once at a time"
    bash scripts/as-root.sh cargo nextest run --workspace -E 'package(trine-tests)' "-j$at_once" \
        --no-fail-fast "$@" || failed=1
else
    say "The crates' own tests"
    cargo test --workspace --exclude trine-tests --no-fail-fast || failed=1
    say "Faults on real processes, one after the other"
    bash scripts/as-root.sh cargo test -p trine-tests --no-fail-fast "$@" -- --test-threads=1 || failed=1
fi
# Stop the Docker daemon, if the tests have started one.
bash scripts/docker-for-tests.sh down || true
exit "$failed"
