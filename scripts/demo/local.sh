#!/usr/bin/env bash
# Starts a cluster of three nodes on this machine. Under load, it switches over, and then kills the primary.
# The last line of the output is a link to the web console.
#
# ENGINE chooses the database: postgres (the default), mariadb, mysql, or redis (on a replicated volume).
# With TRINE_BIN, the demo runs this program, and builds nothing.
set -euo pipefail
cd "$(dirname "$0")/../.."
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

trine=${TRINE_BIN:-$CARGO_TARGET_DIR/debug/trine}
if [ -z "${TRINE_BIN:-}" ]; then
    bash scripts/install.sh "$ENGINE" >/dev/null
    say "Building"
    # With the features of the whole workspace, `make test` goes on with this build.
    cargo build --workspace --bin trine
fi
# A drill's report shows its command, which then needs no long path.
PATH=$(dirname "$trine"):$PATH
field() { sed -n 's/.*"'"$1"'" *: *"\([^"]*\)".*/\1/p' | head -n 1; }

say "Three nodes on 127.0.0.1, 127.0.0.2 and 127.0.0.3, in $DIR"
"$trine" local up --dir "$DIR" "${up[@]}"
"$trine" status --dir "$DIR"

writer=$("$trine" endpoints --dir "$DIR" 2>/dev/null | awk '$1 == "writer" { print $2 }')
failed=0

outcome="Their sessions move to the new primary, so they get no error"
if [ "$ENGINE" = redis ]; then outcome="trine can't move sessions of Redis: the clients connect again"; fi
say "Four clients write with the URI of trine endpoints. The report shows the longest pause of the worst one.
    After 2 s comes a switchover.
    $outcome"
report=$("$trine" drill --dir "$DIR" --yes --run "trine switchover --dir '$DIR'") || failed=$?
echo "$report"
if [ "$ENGINE" != redis ] && ! grep -q "clients: 0$" <<<"$report"; then
    echo "error: the clients have noticed the switchover" >&2
    failed=1
fi

primary=$("$trine" status --dir "$DIR" --json | field primary)
say "Four clients write again.
    After 2 s, all processes of the primary ($primary) are killed at once. Another node leads.
    After 4 more seconds, $primary starts again. $primary undoes the changes that no other node has,
    and follows the new primary"
"$trine" drill --dir "$DIR" --yes --run "
    trine local kill-node $primary --dir '$DIR' && sleep 4 && trine status --dir '$DIR' &&
    trine local start-node $primary --dir '$DIR' --wait" || failed=$?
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
  $trine switchover --dir $DIR --dry-run

This program is hardly optimized. To measure trine, use that of: make build
To stop the cluster and remove its data: make demo-down$([ "$ENGINE" = postgres ] || echo " ENGINE=$ENGINE")
TEXT

link=$("$trine" console --dir "$DIR" --json | field url)
say "See it in your browser. This link logs one person in, within 5 minutes:
    $link"
exit "$failed"
