#!/usr/bin/env bash
# Measures base backups and restores beside pgBackRest, clones, and what the shipping of the log costs.
# Needs root. Usage: bench/store.sh TRINE [SCALE] [ROUNDS]    (pgbench's scale 130 is 2 GB)
#
# Both tools write to a directory on the same disk, with zstd and encryption. pgBackRest has two processes,
# and works on a server that was restored from the store, so both have the same pages.
set -euo pipefail
trine=$(realpath "$1") scale=${2:-130} rounds=${3:-3}
bin=$(ls -d /usr/lib/postgresql/*/bin | sort -V | tail -n 1)
work=$(mktemp -d /var/tmp/trine-store-bench.XXXXXX)
chmod 755 "$work"
cd "$work"
as_postgres() { setpriv --reuid=postgres --regid=postgres --clear-groups "$@"; }
clean_up() {
    as_postgres "$bin/pg_ctl" -D "$work/new/n1/data" -m immediate stop >/dev/null 2>&1 || true
    [ -z "${single:-}" ] || { kill "$single"; wait "$single"; } || true
    "$trine" local down --dir "$work/clone" --wipe >/dev/null 2>&1 || true
    "$trine" local down --dir "$work/c" --wipe >/dev/null 2>&1 || true
    rm -rf "$work"
}
trap clean_up EXIT
json() { python3 -c "import json, sys; j = json.load(sys.stdin); print($1)"; }
status() { "$trine" status --dir c --json | json "$1"; }
agents() { status '*[n["agent_pid"] for n in j["nodes"]]'; }
# The processor time of all three agents, in hundredths of a second.
ticks() { for pid in $pids; do cat "/proc/$pid/stat"; done | awk '{ sum += $14 + $15 } END { print sum }'; }
resident() { for pid in $pids; do awk '/^VmHWM/ { printf "%d ", $2 / 1024 }' "/proc/$pid/status"; done; }
# The space on the disk: the files of a clone are sparse, and are also seen through their mount.
bytes() { du -sxB1 "$1" | cut -f 1; }
# Usage: measure NAME FOLDER COMMAND...   Counts the agents' time for `trine backup`.
measure() {
    local name=$1 folder=$2 size before TIMEFORMAT='%R %U %S'
    shift 2
    sync
    size=$(bytes "$folder") before=$(ticks)
    { time "$@" >output 2>&1; } 2>time || { cat output >&2; exit 1; }
    [ "${2:-}" = backup ] || before=$(ticks)
    awk -v name="$name" -v agents=$(($(ticks) - before)) -v added=$(($(bytes "$folder") - size)) \
        '{ printf "| %s | %.1f | %.1f | %.1f |\n", name, $1, $2 + $3 + agents / 100, added / 1e6 }' time
}
restore() { "$trine" restore --from "$work/store" --key-file c/ca/store.key --config new/n1/trine.toml; }
new_cluster() {
    rm -rf new
    "$trine" init --cluster new --out new --node n1=127.0.0.1,a \
        --node n2=127.0.0.2,b --node n3=127.0.0.3,c >/dev/null
}
query() { psql -XAt "$1" -c 'select abalance from pgbench_accounts where aid = 77777'; }
clone_and_query() { query "$("$trine" clone --of c --dir clone --json | json 'j["writer"]')"; }
# The same result as a clone: a cluster of one node that answers.
restore_and_query() {
    local password
    "$trine" init --cluster one --out one --node n1=127.0.0.9,a
    "$trine" restore --from "$work/store" --key-file c/ca/store.key --config one/n1/trine.toml
    "$trine" agent --config one/n1/trine.toml &
    single=$!
    password=$(sed -n 's/^app_password = "\(.*\)"/\1/p' one/n1/secrets.toml)
    until query "postgresql://app:$password@127.0.0.9:6432/app"; do
        kill -0 "$single" && sleep 0.05 || return
    done
}
pgbackrest=(as_postgres pgbackrest --stanza=s --repo1-path="$work/repo" --log-level-file=off
    --lock-path="$work/repo" --repo1-cipher-type=aes-256-cbc)
export PGBACKREST_REPO1_CIPHER_PASS=measurement
source=(--pg1-path="$work/new/n1/data" --pg1-port=6999 --pg1-socket-path="$work/repo" --pg1-user=trine)
backup=("${pgbackrest[@]}" "${source[@]}" --process-max=2 --compress-type=zst --start-fast --no-archive-check
    --repo1-bundle --repo1-retention-full=9 backup)
scattered="update pgbench_accounts set abalance = abalance + 1
    where aid in (select abs(hashint4(g)) % ($scale * 100000) from generate_series(1, $scale * 200) g)"

mkdir store repo
chown postgres repo
"$trine" local up --dir c --set "store.url=$work/store" --set store.backup_mb_s=100000 >/dev/null
uri=$("$trine" endpoints --dir c --json | json 'j["writer"]')
pids=$(agents)
echo "Peak memory of the agents at the start, MiB: $(resident)"
"$bin/pgbench" -iq -I dtGvp -s "$scale" "$uri" 2>/dev/null
"$trine" sql --dir c -- -qc checkpoint
"$trine" backup --dir c --full >/dev/null 2>&1
data=$(echo store/*/data)

printf '\n| | seconds | processor seconds | MB written |\n|---|---:|---:|---:|\n'
for _ in $(seq "$rounds"); do measure "trine: full" "$data" "$trine" backup --dir c --full; done
for _ in $(seq "$rounds"); do
    mkdir clone one
    measure "trine: clone, to the first query" clone clone_and_query
    "$trine" local down --dir clone --wipe 2>/dev/null
    measure "trine: restore into one node, to the first query" one restore_and_query
    kill "$single" && wait "$single" && single= && rm -rf one
done
for _ in $(seq "$rounds"); do new_cluster && measure "trine: restore, with recovery" new restore; done
echo 'local all all trust' >new/n1/data/pg_hba.conf
as_postgres "$bin/pg_ctl" -D new/n1/data -l repo/log \
    -o "-p 6999 -k $work/repo -c listen_addresses=" start >/dev/null
"${pgbackrest[@]}" "${source[@]}" stanza-create
for _ in $(seq "$rounds"); do measure "pgBackRest: full" repo "${backup[@]}" --type=full; done
for _ in $(seq "$rounds"); do
    rm -rf target && install -d -m 700 -o postgres target
    measure "pgBackRest: restore, without recovery" target \
        "${pgbackrest[@]}" --pg1-path="$work/target" --process-max=2 restore
done
psql -Xq "$uri" -c "$scattered"
"$trine" sql --dir c -- -qc checkpoint
psql -Xq -h "$work/repo" -p 6999 -U trine app -c "$scattered" -c checkpoint
measure "trine: increment" "$data" "$trine" backup --dir c
measure "pgBackRest: increment" repo "${backup[@]}" --type=incr

echo "Peak memory of the agents after the backups, MiB: $(resident)"

# Each transaction is one statement, so that two processors reach the rate.
as_postgres "$bin/pg_ctl" -D new/n1/data -m immediate stop >/dev/null
echo "insert into pgbench_history values (1, 1, :client_id, 1, now())" >insert.sql
shipper=$(status 'j["store"]["shipper"]')
of_each() { for pid in $pids; do pids=$pid ticks; done; }
before=$(of_each)
"$bin/pgbench" -n -M prepared -f insert.sql -c 32 -R 2000 -T 60 "$uri" >pgbench 2>&1 &
# The status costs the agent that is asked. This is the primary's, unless the primary has changed.
while kill -0 $! 2>/dev/null; do
    "$trine" status --dir c --json | sed -n 's/.*"behind_seconds": *\([0-9.]*\).*/\1/p' | head -n 1
    sleep 0.23
done | sort -n >behind
printf '\nAt %.0f transactions a second, ' "$(awk '/^tps/ { print $3 }' pgbench)"
awk '{ s[NR] = $1 } END {
    printf "the store is behind by %.2f s (median), %.2f s (p99), %.2f s (worst of %d).\n",
        s[int(NR / 2) + 1], s[int(NR * 0.99)], s[NR], NR
}' behind
printf 'Percent of a processor for the agents of n1, n2 and n3 (%s ships): ' "$shipper"
paste <(echo "$before") <(of_each) | awk '{ printf "%.1f ", ($2 - $1) / 60 } END { print "" }'
echo "Peak memory of the agents at the end, MiB: $(resident)"
