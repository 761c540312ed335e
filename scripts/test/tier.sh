#!/usr/bin/env bash
# Installs what the chosen tests need, runs each in a process of its own, and names the most expensive ones.
# Usage: tier.sh gate|round|soak [--list] [ARGUMENTS OF NEXTEST, such as parts of the tests' names]
#        tier.sh --check    (only tries whether this user has the privileges)
#
# gate is tests/lists/gate.txt. round has all tests, and soak has them in long doses, on a real disk.
set -euo pipefail
cd "$(dirname "$0")/../.."
say() { printf '\n==> [%d:%02d] %s\n' $((SECONDS / 60)) $((SECONDS % 60)) "$*" >&2; }
die() { echo "error: $*" >&2; exit 2; }
bash scripts/hosts/as-root.sh unshare --ipc --net --mount true 2>/dev/null ||
    die "these tests need root with CAP_SYS_ADMIN and CAP_NET_ADMIN. \`make test\` needs no privileges"
case ${1:-} in
    --check) exit ;;
    gate | round | soak) tier=$1 ;;
    *) die "the tier is gate, round or soak" ;;
esac
shift
known=$(grep '^[^#]' tests/lists/versions.txt | xargs)
[[ " $known " = *" ${TRINE_TEST_VERSION:-postgresql} "* ]] || die "VERSION is one of: $known"
# The databases' user must reach the tests' folders, and no test may find a real cluster.
umask 022
unset TRINE_API TRINE_CA TRINE_TOKEN
target=$(realpath -m "${CARGO_TARGET_DIR:-target}")

bash scripts/install.sh tests >&2
if ! cargo nextest --version >/dev/null 2>&1; then
    if nextest=$(bash scripts/install.sh cargo-nextest); then
        PATH=$PATH:${nextest%/*}
    else
        cargo install --locked --debug cargo-nextest@0.9.143
    fi
fi

# Always name the whole workspace: with `-p`, cargo chooses other features and builds dependencies again.
options=(--workspace --lib --test '*' --run-ignored all --profile "$tier")
list() {
    cargo nextest list "${options[@]}" --message-format json "$@" | jq -r '.["rust-suites"][] |
        .["package-name"] + " " +
        (.testcases | map_values(select(.["filter-match"].status == "matches")) | keys[])'
}
if [ "$tier" = gate ]; then
    # A renamed test must not drop out of a list unnoticed.
    all=$(list)
    while IFS=: read -r file line; do
        grep -q "^$line" <<<"$all" || die "$file names '$line', and there is no such test"
    done < <(grep -r --exclude=versions.txt '^[^#]' tests/lists)
    filter=$(sed -En 's,^([^# ]+) (.*), or package(=\1) and test(/^\2/),p' tests/lists/gate.txt)
    options+=(-E "none()$filter")
fi
choice=()
for word in "$@"; do [[ $word = --no-capture || $word = --list ]] || choice+=("$word"); done
chosen=$(list "${choice[@]}")
[ -n "$chosen" ] || die "no test of the tier $tier has such a name. For a step of a chain!, name its test"
[ "${1:-}" != --list ] || { echo "$chosen" && exit; }
has() { grep -qE "$1" <<<"$chosen"; }

say "Installing other servers and versions"
bash scripts/install.sh mysql postgresql-18 drivers >/dev/null
if [ "$tier" != gate ]; then
    mapfile -t versions < <(grep -oE '[a-z]+-[0-9.]+' <<<"$known")
    bash scripts/install.sh ci deb machines "${versions[@]}" patroni cloud-init \
        moto localbucket s3rver azurite >/dev/null
    # Each of these takes minutes.
    ! has preset || bash scripts/install.sh presets
    ! has patroni_cluster || bash scripts/install.sh patroni-program
    ! has ::package:: || bash scripts/hosts/machines.sh prepare
    ! has release || bash scripts/build/previous-version.sh --build
fi
! has ::releases:: || bash scripts/build/previous-version.sh --build-latest

# A cluster's agents take their share of the processors first, however little its test gets done. So more
# clusters than processors starve each other.
at_once=${TRINE_TESTS_AT_ONCE:-$(nproc)}
if [ "$tier" != gate ]; then
    # With optimized programs, a scenario waits for a third of its time.
    say "Building the optimized programs"
    cargo build --release --workspace --bin=trine{,-client,-torture}
    export TRINE_BIN=${TRINE_BIN:-$target/release/trine} TRINE_CLIENT_BIN=$target/release/trine-client
    at_once=${TRINE_TESTS_AT_ONCE:-$(($(nproc) * 3 / 2))}
fi
# The load of one test must not stretch the time limits of another.
export TRINE_TEST_STRAIN=${TRINE_TEST_STRAIN-1}
# A scenario takes half the time in memory, and shows the same: its power-off is a kill, which no unflushed
# write notices. The tier soak keeps the delays of a real disk.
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

export TRINE_TEST_TIMES=${TRINE_TEST_TIMES:-$target/test-times-$tier.tsv}
printf 'wall\tcpu\tset-up\tpackage\ttest\tresult\tversions\n' >"$TRINE_TEST_TIMES"
host=$(rustc -vV | sed -n 's/^host: //p')
say "Testing"
failed=0
# Runs share the Docker daemon, so only the last one stops it.
exec 8<scripts/hosts/docker.sh
flock --shared 8
# A killed PostgreSQL leaves a System V segment behind, and a machine has only 4096 of them.
NEXTEST_TEST_THREADS=$at_once bash scripts/hosts/as-root.sh cargo nextest run "${options[@]}" \
    --config "target.$host.runner=['unshare', '--ipc', '$target/debug/trine-timed']" "$@" 8<&- || failed=1
[ "$tier" = gate ] || ! flock --nonblock 8 || bash scripts/hosts/docker.sh down || true
# The folders of failed scenarios stay until the next run.
if [ -n "$memory" ] && [ "$failed" -eq 0 ] && [ -z "${TRINE_TEST_KEEP:-}" ]; then umount "$memory" || true; fi
say "The most expensive tests, in seconds. All are in $TRINE_TEST_TIMES"
head -n 1 "$TRINE_TEST_TIMES"
tail -n +2 "$TRINE_TEST_TIMES" | sort -rnk 2 | sed -n 1,10p
exit "$failed"
