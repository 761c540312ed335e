#!/usr/bin/env bash
# Starts a cluster with a store, writes to it, destroys all three nodes with their disks, and restores a
# chosen moment from the store. Compares the rows. Removes everything at the end.
set -euo pipefail
cd "$(dirname "$0")/../.."
: "${CARGO_TARGET_DIR:=$PWD/target}"
export CARGO_TARGET_DIR
say() { printf '\n==> %s\n' "$*"; }
field() { sed -n 's/.*"'"$1"'" *: *"\{0,1\}\([^",]*\).*/\1/p' | head -n 1; }
uri() { "$trine" endpoints --dir "$1" --json | sed -n 's/.*"writer" *: *"\([^"]*\)".*/\1/p' | head -n 1; }

bash scripts/install.sh postgres
trine=${TRINE_BIN:-$CARGO_TARGET_DIR/debug/trine}
if [ -z "${TRINE_BIN:-}" ]; then
    say "Building"
    # The same build as that of `make demo`.
    cargo build --workspace --bin trine
fi
work=$(mktemp -d /var/tmp/trine-restore.XXXXXX)
chmod 755 "$work"
clean_up() {
    for cluster in shop restored; do
        "$trine" local down --dir "$work/$cluster" --wipe >/dev/null 2>&1 || true
    done
    rm -rf "$work"
}
trap clean_up EXIT

say "Three nodes, with a directory as their store"
mkdir "$work/store"
"$trine" local up --dir "$work/shop" --set "store.url=file://$work/store" >/dev/null
cp -p "$work/shop/ca/store.key" "$work/store.key"
from=(--from "file://$work/store" --key-file "$work/store.key")
old=$(uri "$work/shop")
# Waits until the store has all that was committed before.
wait_for_store() {
    local now restorable
    now=$(date +%s%3N)
    for _ in $(seq 600); do
        restorable=$("$trine" status --dir "$work/shop" --json | field restorable_to_ms)
        if [[ "$restorable" =~ ^[0-9]+$ ]] && [ "$restorable" -gt $((now + 200)) ]; then return; fi
        sleep 0.1
    done
    "$trine" status --dir "$work/shop"
    echo "error: the store does not catch up" >&2
    exit 1
}
write() { seq -f "insert into orders (item) values (md5(random()::text || %g));" "$1" | psql -Xq "$old"; }
rows() {
    psql -XAt "$1" -c "select count(*) || ' rows, checksum ' || md5(string_agg(o::text, '' order by id))
        from orders o"
}
wait_for_store

say "A client commits 2,000 orders. The primary changes in between"
psql -Xq "$old" -c 'create table orders (id serial primary key, item text)'
write 1000
"$trine" switchover --dir "$work/shop"
write 1000
wait_for_store
moment=$(date -u +%Y-%m-%dT%H:%M:%S.%3NZ)
expected=$(rows "$old")
echo "at $moment: $expected"

say "The client commits 500 more, and then somebody deletes half of the table"
write 500
psql -Xq "$old" -c 'delete from orders where id % 2 = 0'
rows "$old"
psql -Xq "$old" -c 'create table load (n int primary key)'
# Each line of this file is the number of a commit that was acknowledged.
seq -f 'insert into load values (%.0f) returning n;' 10000000 |
    psql -XAtq -v ON_ERROR_STOP=1 "$old" >"$work/acknowledged" 2>/dev/null &
began_ms=$(date +%s%3N)
wait_for_store
"$trine" status --dir "$work/shop"

say "All three nodes are killed under load, and their disks are wiped. Only the store and its key are left"
load_ms=$(($(date +%s%3N) - began_ms))
for node in n1 n2 n3; do "$trine" local kill-node "$node" --dir "$work/shop" & done
wait
"$trine" local down --dir "$work/shop" --wipe
"$trine" backup list "${from[@]}"

say "trine restore ${from[*]} --to $moment --dir $work/restored"
"$trine" restore "${from[@]}" --to "$moment" --dir "$work/restored" >/dev/null
found=$(rows "$(uri "$work/restored")")
printf '\nat the moment: %s\nrestored:      %s\n' "$expected" "$found"
if [ "$found" != "$expected" ]; then echo "error: the rows differ" >&2; exit 1; fi
"$trine" local down --dir "$work/restored" --wipe >/dev/null

say "The same with --to latest"
"$trine" restore "${from[@]}" --to latest --dir "$work/restored" >/dev/null
acknowledged=$(tail -n 1 "$work/acknowledged")
IFS='|' read -r count last <<<"$(psql -XAt "$(uri "$work/restored")" -c 'select count(*), max(n) from load')"
if [ "$count" != "$last" ]; then echo "error: rows before the last one are missing" >&2; exit 1; fi
lost=$((acknowledged > last ? acknowledged - last : 0))
printf '\n%s of %s commits under load are lost with all three nodes: about the last %s ms\n' \
    "$lost" "$acknowledged" $((lost * load_ms / acknowledged))
say "The rows are the same. docs/restore.md says how to do this with your own cluster"
