#!/usr/bin/env bash
# Measures the time from `trine clone` to the first answer, for SQLite on a volume of 1 GiB.
# bench/store.sh has the same for PostgreSQL. Needs root. Usage: bench/clone.sh TRINE [ROUNDS]
set -euo pipefail
trine=$(realpath "$1") rounds=${2:-9}
work=$(mktemp -d /var/tmp/trine-clone-bench.XXXXXX)
chmod 755 "$work"
cd "$work"
clean_up() {
    for dir in clone parent; do "$trine" local down --dir "$dir" --wipe >/dev/null 2>&1 || true; done
    rm -rf "$work"
}
trap clean_up EXIT
writer() { sed -n 's/.*"writer":"\([^"]*\)".*/\1/p'; }
query() { curl --silent --show-error --fail "$1" --data "$2"; }

mkdir store
uri=$("$trine" local up --dir parent --engine volume --set preset=sqlite --set "store.url=$work/store" \
    --json 2>/dev/null | writer)
query "$uri" "create table t (id integer primary key, bytes blob)" >/dev/null
for _ in $(seq 64); do
    query "$uri" "insert into t (bytes) select randomblob(1000) from (with recursive n(i) as
        (select 1 union all select i + 1 from n where i < 16384) select i from n)" >/dev/null
done
"$trine" backup --dir parent
for round in $(seq "$rounds"); do
    sync
    TIMEFORMAT="Round $round: the first answer after %2R s"
    time {
        uri=$("$trine" clone --of parent --dir clone --json 2>/dev/null | writer)
        query "$uri" "select length(bytes) from t where id = 777777" | grep -q 1000
    }
    "$trine" local down --dir clone --wipe >/dev/null 2>&1
done
