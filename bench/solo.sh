#!/usr/bin/env bash
# Measures how long a group of one is down after the loss of its machine, with the default lease.
# Needs root. Usage: bench/solo.sh TRINE [SCALE] [ROUNDS]    (pgbench's scale 67 is 1 GB)
set -euo pipefail
trine=$(realpath "$1") scale=${2:-67} rounds=${3:-3}
bin=$(ls -d /usr/lib/postgresql/*/bin | sort -V | tail -n 1)
work=$(mktemp -d /var/tmp/trine-solo-bench.XXXXXX)
chmod 755 "$work"
cd "$work"
clean_up() {
    [ -z "${agent:-}" ] || { kill "$agent"; wait "$agent"; } || true
    rm -rf "$work"
}
trap clean_up EXIT
# Usage: start FOLDER
start() {
    "$trine" agent --solo --store "$work/store" --key-file store.key --dir "$1" --address 127.0.0.1 \
        --set store.backup_mb_s=100000 2>"$1.log" &
    agent=$!
}
# Repeats a command until it succeeds.
await() {
    until "$@" 2>/dev/null; do
        kill -0 "$agent" || { tail -n 20 ./*.log >&2; exit 1; }
        sleep 0.05
    done
}
write() { psql -Xq "$uri" -c 'create table if not exists t as select 1 n' -c 'update t set n = n + 1'; }
find_uri() {
    uri=$("$trine" endpoints --dir 0 --json |
        python3 -c 'import json, sys; print(json.load(sys.stdin)["writer"])')
}

mkdir store
"$trine" store init --store "$work/store" --key-file store.key >/dev/null
start 0
await find_uri
await write
"$bin/pgbench" -iq -I dtGvp -s "$scale" "$uri" 2>/dev/null
for round in $(seq "$rounds"); do
    "$trine" backup --dir $((round - 1)) >/dev/null 2>&1
    sync
    # The guard ends the database.
    kill -KILL "$agent"
    wait "$agent" 2>/dev/null || true
    start "$round"
    TIMEFORMAT="Round $round: writes again after %1R s"
    time await write
    rm -rf $((round - 1))
done
"$trine" events --dir "$rounds"
