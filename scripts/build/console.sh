#!/usr/bin/env bash
# Builds the web console: crates/console/web to crates/console/dist. The built files are in the repository.
# Usage: console.sh [--check | --test | --first-paint | --pictures]
#
# --check builds into another folder, and fails if the files in the repository differ.
# --test does the same, and runs the tests in Chromium, on a real local cluster and on a fake server.
# --first-paint measures how soon the console of a real local cluster appears.
# --pictures takes the pictures in docs/images on a real local cluster.
#
# The cluster runs the program $TRINE_BIN. Without this variable, the script builds trine.
set -euo pipefail
[ -z "${TRINE_BIN:-}" ] || TRINE_BIN=$(realpath -e "$TRINE_BIN")
cd "$(dirname "$0")/../.."

# Starts a cluster with these options, on ports that no demo uses and that the kernel gives to no client.
start_cluster() {
    export TRINE_BIN CONSOLE_CLUSTER_DIR=$work/demo CONSOLE_CLUSTER_PORT
    local name port ports
    for _ in 1 2 3 4 5; do
        CONSOLE_CLUSTER_PORT=$((10000 + RANDOM % 90 * 100))
        port=$CONSOLE_CLUSTER_PORT ports=()
        for name in api peer writer reader instance database health; do
            ports+=(--set "ports.$name=$((port++))")
        done
        "$TRINE_BIN" local up --dir "$CONSOLE_CLUSTER_DIR" --timeout 300 "${ports[@]}" "$@" \
            >"$work/up.log" 2>&1 && return
        grep -q 'is in use' "$work/up.log" || break
    done
    cat "$work/up.log" >&2
    return 1
}

clean_up() {
    local code=$?
    trap '' INT TERM HUP
    if [ -d "$work/demo" ]; then
        [ "$code" != 1 ] || grep -E ' (WARN|ERROR) ' "$work"/demo/n*/log/agent.log >&2 || true
        "$TRINE_BIN" local down --dir "$work/demo" --wipe
    fi
    rm -rf "$work"
}

case "${1:-}" in
'' | --check) ;;
--test | --first-paint | --pictures)
    bash scripts/install.sh console postgres
    if [ -z "${TRINE_BIN:-}" ]; then
        # The same build as in test/run.sh.
        cargo build --workspace --bin trine
        TRINE_BIN=$(realpath "${CARGO_TARGET_DIR:-target}/debug/trine")
    fi
    ;;
*)
    echo "error: unknown option $1" >&2
    exit 2
    ;;
esac
if ! command -v npm >/dev/null; then
    echo "error: the console is built with Node.js 26 or later: see https://nodejs.org/en/download" >&2
    exit 1
fi
cd crates/console/web
npm ci --engine-strict --no-audit --no-fund --loglevel=error
npm run --silent types

if [ -z "${1:-}" ]; then
    npm run --silent build
    exit
fi
work=$(mktemp -d /var/tmp/trine-console.XXXXXX)
trap clean_up EXIT
trap 'exit 130' INT TERM HUP
# The databases may run as another user.
chmod 755 "$work"
npm run --silent build -- "$work/dist"
if ! diff -rq "$work/dist" ../dist; then
    echo "error: crates/console/dist does not match its sources: run scripts/build/console.sh" >&2
    exit 1
fi
if [ "$1" = --test ]; then
    export TRINE_TEST_STRAIN=1
    # With a long lease, a busy machine causes no failover. The console must show only the target's name.
    mkdir "$work/store"
    start_cluster --set timing.lease_ms=5000 --set "store.url=file://$work/store" \
        --set store.verify_every_h=0 \
        --set 'engine.parameters={ work_mem = "8MB", "app.secret" = "a-secret" }' \
        --set 'engine.hba=["local all nobody ldap ldapserver=127.0.0.9 ldapprefix=a-secret"]' \
        --set 'notify=[{ name = "pager", kind = "exec", command = ["/bin/true", "a-secret"] }]'
    npm test
elif [ "$1" = --first-paint ]; then
    start_cluster
    node first-paint.mjs
elif [ "$1" = --pictures ]; then
    mkdir "$work/store"
    start_cluster --set "store.url=file://$work/store"
    node pictures.mjs ../../../docs/images
fi
