#!/usr/bin/env bash
# Starts a cluster of three nodes on this machine, and kills the primary under load. Another node leads. The
# last line of the output is a link to the web console.
#
# ENGINE chooses the database: postgres (the default), mariadb, mysql (from scripts/mysql-for-tests.sh), or
# redis (on a replicated volume).
set -euo pipefail
cd "$(dirname "$0")/.."
: "${ENGINE:=postgres}"
case "$ENGINE" in
    postgres) up=(); : "${DIR:=/var/tmp/trine-demo}" ;;
    redis) up=(--engine volume --set preset=redis); : "${DIR:=/var/tmp/trine-demo-redis}" ;;
    mariadb) up=(--engine mariadb); : "${DIR:=/var/tmp/trine-demo-mariadb}" ;;
    mysql)
        up=(--engine mysql --set engine.bin_dir=/var/cache/trine-mysql/bin)
        : "${DIR:=/var/tmp/trine-demo-mysql}"
        ;;
    *) echo "error: ENGINE is postgres, mariadb, mysql or redis, not $ENGINE" >&2; exit 2 ;;
esac
: "${CARGO_TARGET_DIR:=$PWD/target}"
export CARGO_TARGET_DIR
say() { printf '\n==> %s\n' "$*"; }

bash scripts/install.sh "$ENGINE"
if [ "$ENGINE" = mysql ]; then bash scripts/mysql-for-tests.sh; fi
say "Building"
# A drill can't write to Redis, so trine-bench writes.
if [ "$ENGINE" = redis ]; then programs=(-p trine -p trine-bench); else programs=(-p trine); fi
cargo build --profile demo --config .config/demo.toml "${programs[@]}"
trine=$CARGO_TARGET_DIR/demo/trine
field() { sed -n 's/.*"'"$1"'" *: *"\([^"]*\)".*/\1/p' | head -n 1; }

say "Three nodes on 127.0.0.1, 127.0.0.2 and 127.0.0.3, in $DIR"
"$trine" local up --dir "$DIR" "${up[@]}"
"$trine" status --dir "$DIR"

primary=$("$trine" status --dir "$DIR" --json | field primary)
endpoints=$("$trine" endpoints --dir "$DIR" --json)
writer=$(field writer <<<"$endpoints")
failed=0
if [ "$ENGINE" = redis ]; then
    # Every node's URI, because one URI can't name them all.
    all=$(sed -n 's/.*"writers":\[\([^]]*\)\].*/\1/p' <<<"$endpoints" | tr -d '"')
    say "Four clients write through the writer endpoint.
    After 4 s, all processes of the primary ($primary) are killed at once. Another node leads"
    "$CARGO_TARGET_DIR/demo/trine-bench" probe --human --dsn "${all:-$writer}" --clients 4 --seconds 12 \
        --fault-after 4 --table demo --verify "${all:-$writer}" \
        --fault "'$trine' local kill-node '$primary' --dir '$DIR'"
    "$trine" status --dir "$DIR"
    say "$primary starts again.
    $primary undoes the changes that no other node has, and follows the new primary"
    "$trine" local start-node "$primary" --dir "$DIR" --wait
else
    say "Four clients write through the writer endpoint.
    After 2 s, all processes of the primary ($primary) are killed at once. Another node leads.
    After 4 more seconds, $primary starts again. $primary undoes the changes that no other node has,
    and follows the new primary"
    # The report shows the command. With the folder of trine in PATH, the command needs no long path.
    PATH=$CARGO_TARGET_DIR/demo:$PATH "$trine" drill --dir "$DIR" --yes --run "
        trine local kill-node $primary --dir '$DIR' && sleep 4 && trine status --dir '$DIR' &&
        trine local start-node $primary --dir '$DIR' --wait" || failed=$?
fi
"$trine" status --dir "$DIR"
say "The decisions of the cluster, with their reasons"
"$trine" events --dir "$DIR" | tail -n 40

say "The cluster still runs"
"$trine" endpoints --dir "$DIR"
login="-h 127.0.0.1 -P 6432 -u app -p app    # the password is in the URI"
case "$ENGINE" in
    postgres) client="psql '$writer'" ;;
    redis) client="redis-cli -u '$writer'" ;;
    mariadb) client="mariadb $login" ;;
    mysql) client="/var/cache/trine-mysql/bin/mysql $login" ;;
esac
cat <<TEXT

  $client
  $trine status --dir $DIR --watch
  $trine switchover --dir $DIR

This program is hardly optimized. To measure trine, use that of: make build
To stop the cluster and remove its data: make demo-down$([ "$ENGINE" = postgres ] || echo " ENGINE=$ENGINE")
TEXT

link=$("$trine" console --dir "$DIR" --json | field url)
say "See it in your browser. This link logs one person in, within 5 minutes:
    $link"
exit "$failed"
