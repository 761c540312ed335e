#!/usr/bin/env bash
# Runs all measurements. With arguments, runs trine-bench with these arguments instead.
# The argument `store` runs only bench/store.py, bench/clone.py and bench/solo.py, `patroni` runs only
# bench/patroni.sh, and `scenarios` only bench/scenarios.sh. `day`, `crowd`, `reads` and `shapes` run these
# scripts in bench/. PROFILE=release measures the program that compiles sooner.
set -euo pipefail
cd "$(dirname "$0")/.."
: "${CARGO_TARGET_DIR:=$PWD/target}"
export CARGO_TARGET_DIR
bash scripts/install.sh bench
bash scripts/install.sh mysql >/dev/null || echo "NOT MEASURED: MySQL, because it is not available here"
cargo build --profile "${PROFILE:=dist}" -p trine -p trine-bench -p trine-tests
if [[ ${1:-} =~ ^(day|crowd|reads|shapes)$ ]]; then
    bash scripts/install.sh postgresql-17 postgresql-18 drivers >/dev/null
    exec bash scripts/hosts/as-root.sh unshare -n /var/cache/trine-drivers/bin/python "bench/$1.py" \
        "$CARGO_TARGET_DIR/$PROFILE/trine" "${@:2}"
fi
if [ "${1:-patroni}" = patroni ]; then
    bash scripts/hosts/as-root.sh bash bench/patroni.sh "$CARGO_TARGET_DIR/$PROFILE/trine"
    [ $# -eq 0 ] || exit 0
fi
if [ "${1:-store}" = store ]; then
    for part in store clone solo; do
        bash scripts/hosts/as-root.sh python3 "bench/$part.py" "$CARGO_TARGET_DIR/$PROFILE/trine"
    done
    [ $# -eq 0 ] || exit 0
fi
if [ "${1:-scenarios}" = scenarios ]; then
    bash bench/scenarios.sh "$CARGO_TARGET_DIR/$PROFILE/trine"
    [ $# -eq 0 ] || exit 0
fi
if [ $# -eq 0 ]; then
    TRINE_BIN=$CARGO_TARGET_DIR/$PROFILE/trine bash scripts/build/console.sh --first-paint ||
        echo "NOT MEASURED: the first paint of the web console"
    set -- all
fi
exec bash scripts/hosts/as-root.sh "$CARGO_TARGET_DIR/$PROFILE/trine-bench" "$@"
