#!/usr/bin/env bash
# Launches fresh machines from `trine user-data`, destroys them under load, and launches the next ones from
# the same user data. Fails if more is lost than promised. Needs root, and removes everything at the end.
# Usage: demo/launch.sh [solo] [nodes] | repairs     (default: solo nodes)
#
#   SIZE_MB    the data of the group of one (default: 1000)
#   TRINE_BIN  the program to pack (default: a new release build)
#
# This script plays the autoscaling group. launch/provider has the programs that the machines call.
set -Eeuo pipefail
umask 022
trine=${TRINE_BIN:+$(realpath -e "$TRINE_BIN")} size_mb=${SIZE_MB:-1000}
cd "$(dirname "$0")/../.."
say() { printf '\n==> [%s s] %s\n' "$SECONDS" "$*"; }
die() { echo "error: $*" >&2; exit 1; }
now_ms() { date +%s%3N; }
seconds() { printf '%d.%d s' $(($1 / 1000)) $(($1 % 1000 / 100)); }
aim() { if (($1 <= $2 * 1000)); then echo "aim $2 s: met"; else echo "aim $2 s: MISSED"; fi; }
result() { printf '%s\n' "$@" | tee -a "$work/results"; }

machines() { bash scripts/hosts/machines.sh "$1" "$work/m" "${@:2}" </dev/null; }
on() { machines on "$1" "cd / && sudo $(printf '%q ' "${@:2}")"; }
sql() { on 0 psql -XAtq "$1" -c "$2"; }
has_logged() { on "$1" journalctl --quiet -o cat -u "$2" -n 1 --grep "$3"; }

# Repeats a command until it succeeds, and prints its last output.
await() {
    local deadline=$((SECONDS + 240 + size_mb / 10)) said
    until said=$("$@" 2>&1); do
        ((SECONDS < deadline)) || die "waited in vain for \`$*\`: $said"
        sleep 1
    done
    [ -z "$said" ] || echo "$said"
}

# Usage: user_data NAME ROLE [OPTION…]
user_data() {
    "$trine" user-data "${@:2}" --programs /mnt/cloud/provider --env CLOUD=/mnt/cloud \
        --package-url http://downloads.example.org/trine.deb --package-sha256 "$checksum" \
        --store "file:///mnt/store/$part" --cluster "$part" \
        --mount-source /mnt/cloud/store --mount-type none --mount-options bind >"$work/$1.yaml"
}

# Usage: launch MACHINE NAME
launch() {
    mkdir "$cloud/instances/i-$1"
    machines launch "$1" "$work/$2.yaml"
    echo "machine $1 starts at 10.0.$1.11 from $2.yaml"
}

# Detaches the volumes whose names match the pattern $1.
detach() {
    find "$cloud/volumes" -name "$1.img" -exec losetup --noheadings --output NAME --associated {} \; |
        while read -r device; do losetup --detach "$device"; done
}

# Usage: uri HOST:PORT
uri() { echo "postgresql://app:$(<"$secrets/app-password")@$1/$database?connect_timeout=3"; }

# Usage: create_ledger PORT DATABASE
create_ledger() {
    await test -s "$secrets/app-password"
    database=$2
    writer=$(uri "db.example.org:$1")
    await sql "$writer" 'create table if not exists ledger (id uuid primary key)'
}

all_wrote_after() {
    awk -v time="$1" '$1 > time && !seen[$2]++ { n++ } END { exit n < 4 }' "$cloud/ledger"
}

start_clients() {
    : >"$cloud/ledger"
    on 0 systemd-run --quiet --collect --unit clients /mnt/cloud/clients.sh "$writer"
    await all_wrote_after $(($(now_ms) + 5000))
}

# Prints the lines of the ledger whose rows the database with the URI $1 lacks.
missing_in() {
    sql "$1" 'select id from ledger' >"$work/rows" &&
        awk 'NF == 1 { found[$1]; next } !($3 in found)' "$work/rows" "$cloud/ledger" | sort -n
}
has_same_rows() { missing_in "$(uri "$1")" >"$work/missing" && cmp "$work/missing" "$work/lost"; }

# Stops the clients once all write again, and reports on the ledger under the title $1.
audit() {
    local pause
    await all_wrote_after $(($(now_ms) + 2000))
    on 0 systemctl stop clients
    missing_in "$writer" >"$work/lost"
    pause=$(awk '$2 in last && $1 - last[$2] > max { max = $1 - last[$2] } { last[$2] = $1 }
        END { print max }' "$cloud/ledger")
    result "$1" "  longest pause of a client: $(seconds "$pause")" \
        "  lost: $(wc -l <"$work/lost") of $(wc -l <"$cloud/ledger") acknowledged rows"
}

solo() {
    local role destroyed started serves lost_ms rows=$((size_mb * 1000000 * 7 / 8192))
    say "A registry that wants a login, with an image of PostgreSQL"
    # In base64, these characters give the two digits in which its two alphabets differ.
    printf '%s' "~?>~~~???>>>$SRANDOM" >"$secrets/registry-password"
    on 0 timeout 600 /mnt/cloud/registry.sh >"$work/log" 2>&1 || die "$(<"$work/log")"
    for role in solo replica; do
        user_data "$role" "$role" --engine volume --config "$cloud/database.toml" --registry-user demo \
            --prepare 'install -D /mnt/cloud/registry.crt /etc/docker/certs.d/registry.example.org/ca.crt'
    done

    say "A group of one"
    launch 11 solo
    create_ledger 5001 postgres
    say "$size_mb MB of rows, and a base backup"
    # Seven such rows fill a page. Each repeats its own random text four times.
    sql "$writer" "create table filler as select n, repeat(md5(n::text) || encode(sha512(int8send(n)) ||
        sha512(int8send(-n)) || sha384(int8send(n)), 'base64'), 4) from generate_series(1, $rows) n"
    sql "$writer" 'vacuum freeze filler'
    sql "$writer" checkpoint
    await on 11 trine backup --dir /var/lib/trine
    say "A replica, and four clients that write through the load balancer"
    launch 13 replica
    await sql "$(uri 10.0.13.11:6433)" "select 'the replica serves' from filler limit 1"
    start_clients

    say "The machine is destroyed with its disk. The same user data brings up the next one"
    machines destroy 11
    destroyed=$(now_ms)
    launch 12 solo
    await all_wrote_after "$destroyed"
    audit "A group of one with $size_mb MB loses its machine"
    # From the oldest lost row to the old machine's last answer.
    lost_ms=$(awk -v end="$destroyed" 'FILENAME ~ /lost$/ { if (!first) first = $1; last = $1 }
        $1 <= end && $1 > last { last = $1 } END { print first ? last - first : 0 }' \
        "$work/lost" "$cloud/ledger")
    started=$(on 12 journalctl -u trine -o short-unix --quiet | awk 'NR == 1 { printf "%.0f", $1 * 1000 }')
    serves=$(awk -v time="$started" '$1 > time { print $1 - time; exit }' "$cloud/ledger")
    result "  these are the last $(seconds "$lost_ms") (promise 6 s; $(aim "$lost_ms" 2))" \
        "  from the launch to the agent's start: $(seconds $((started - destroyed)))" \
        "  from there to the first commit: $(seconds "$serves") ($(aim "$serves" 30))"
    ((lost_ms <= 6000)) || die "more is lost than one lease and one interval"
    [ "$(sql "$writer" 'select count(*) from filler')" = "$rows" ] || die "older rows are lost"
    await has_same_rows 10.0.13.11:6433
    result "  the replica follows the new machine, and has the same rows"
    on 12 trine events --dir /var/lib/trine
    machines destroy 12
    machines destroy 13
}

# Prints the cluster's status as machine $1 sees it, whatever its health is.
status() { on "$1" trine status --json || true; }
is_whole() {
    status "$1" | jq -en 'input | .health == "healthy" and
        ([.nodes[] | select(.voter and .state == "running")] | length) == 3' >/dev/null
}

# Usage: audit_nodes NEW_MACHINE TITLE
audit_nodes() {
    local began=$SECONDS took node
    await is_whole "$1"
    took=$((SECONDS - began))
    on "$1" trine status || true
    audit "$2"
    [ ! -s "$work/lost" ] || die "three nodes must lose nothing"
    for node in n1 n2 n3; do await has_same_rows "$node.example.org:6434"; done
    result "  three copies and three votes again after $took s, without a command"
}

# Usage: launch_nodes [OPTION…]
launch_nodes() {
    local n members=()
    say "Three nodes, each with a volume and a host name"
    for n in 1 2 3; do members+=(--member "n$n=n$n.example.org,zone=z$n"); done
    for n in 1 2 3; do
        user_data "n$n" node --node "n$n" "${members[@]}" "$@"
        launch "$n" "n$n"
    done
    await is_whole 1
    create_ledger 5003 app
    start_clients
}

nodes() {
    local n primary next old
    local -A machine_of=([n1]=4 [n2]=2 [n3]=3)
    launch_nodes

    say "The founder's machine is destroyed, and its volume too. The provider does not know it yet"
    primary=$(status 2 | jq -er .primary)
    machines destroy 1
    detach 'nodes-n1-*'
    rm "$cloud"/volumes/nodes-n1-*
    launch 4 n1
    await has_logged 4 trine-launch 'does not say that it is gone'
    await has_logged 4 trine-launch 'the launch has failed'
    if on 4 systemctl --quiet is-active trine || ! grep -q '^10.0.1.11 ' "$cloud/names/n1.example.org"; then
        die "the new machine has taken the place of one that may still run"
    fi
    say "The provider says that the old machine is gone"
    touch "$cloud/instances/i-1/gone"
    audit_nodes 4 "Three nodes lose the founder n1 with its volume (the primary was $primary)"

    start_clients
    primary=$(status 4 | jq -er .primary)
    old=${machine_of[$primary]}
    say "The provider announces the end of the primary $primary. Its volume will be kept"
    echo termination >"$cloud/instances/i-$old/notice"
    await test -e "$cloud/instances/i-$old/may-end"
    has_logged "$old" trine-notices 'is the primary of epoch'
    next=$(status $((old == 2 ? 3 : 2)) | jq -er .primary)
    [ "$next" != "$primary" ] || die "$primary has let its machine end without a switchover"
    machines destroy "$old"
    detach "nodes-$primary-*"
    touch "$cloud/instances/i-$old/gone"
    launch 5 "$primary"
    audit_nodes 5 "Three nodes lose the machine of $primary after a notice, and a switchover to $next"
    if has_logged 5 trine-launch formatting; then die "the new machine has not taken the old volume"; fi
    machine_of[$primary]=5
    for n in "${machine_of[@]}"; do machines destroy "$n"; done
}

# Here the cluster itself asks the provider for new parts.
repairs() {
    local disk
    # shellcheck disable=SC2016 # The machine expands these.
    launch_nodes --command 'instance-end=touch "$CLOUD/instances/$1/end"' --set replace.failed_after_s=3
    say "New secrets, which later machines must find"
    on 1 trine rotate password superuser --yes
    on 2 trine rotate ca --ca-dir /etc/trine/ca --leaked-key --yes

    say "The data of n3 gets a volume of its own, which then vanishes"
    on 3 systemctl stop trine
    disk=$(on 3 env TRINE_PART=data TRINE_ID=own TRINE_BYTES=0 /usr/lib/trine/launch/replace.sh)
    on 3 trine disk accept data --at "$disk" --yes
    on 3 systemctl start trine
    await is_whole 3
    on 3 umount --lazy "${disk%/*}"
    await on 3 grep -rq n3-data /var/lib/trine/disks
    audit_nodes 3 "The cluster replaces a failed volume"

    start_clients
    machines destroy 3
    detach 'repairs-n3-*'
    touch "$cloud/instances/i-3/gone"
    launch 4 n3
    audit_nodes 4 "The next machine of n3 takes both volumes"
    if has_logged 4 trine-launch formatting; then die "the new machine has not taken the old volumes"; fi

    say "That machine falls silent, and the provider does not notice"
    start_clients
    on 1 trine set replace.lost_after_s=10 --yes
    machines destroy 4
    detach 'repairs-n3-*'
    await test -e "$cloud/instances/i-4/end"
    touch "$cloud/instances/i-4/gone"
    launch 5 n3
    audit_nodes 5 "The cluster has a silent machine replaced"
    has_logged 5 trine-launch formatting
}

clean_up() {
    local code=$? machine
    set +e
    trap - ERR
    for machine in "$work"/m/[0-9]*; do
        [[ $code = 1 && -d $machine ]] || continue
        say "The log of machine ${machine##*/}"
        on "${machine##*/}" journalctl --no-pager -n 40 -u 'trine*' -u cloud-final -u clients ||
            tail "$machine/console.log"
    done >&2
    # The kernel frees a device that is still mounted when its machine ends.
    [ ! -d "$cloud/volumes" ] || detach '*'
    [ ! -d "$work/m" ] || machines down
    rm -rf --one-file-system "$work"
}

[ $# -gt 0 ] || set -- solo nodes
[[ $* =~ ^(solo|nodes|solo\ nodes|nodes\ solo|repairs)$ ]] || die "name solo, nodes or repairs, not: $*"
[[ $size_mb =~ ^[1-9][0-9]*$ ]] || die "SIZE_MB must be a number of megabytes, such as 100"
[ "$(id -u)" = 0 ] || die "only root can start the machines: run this with sudo"
work=$(mktemp -d /var/tmp/trine-launch.XXXXXX)
cloud=$work/m/shared
trap clean_up EXIT
trap 'die "line $LINENO of $0 has failed"' ERR

say "The package, and the machines' image, which takes some minutes the first time"
bash scripts/install.sh jq
TRINE_BIN=$trine DIST=$work DPKG_DEB_COMPRESSOR_TYPE=none bash scripts/build/package.sh deb
: "${trine:=${CARGO_TARGET_DIR:-target}/release/trine}"
read -r checksum _ <"$work/SHA256SUMS"
machines launch 0 scripts/demo/launch/services.sh
mkdir -p "$cloud"/{downloads,instances,secrets,store,volumes}
cp -r scripts/demo/launch/. "$cloud"
mv "$work"/trine_*.deb "$cloud/downloads/trine.deb"
await on 0 systemctl --quiet is-active haproxy

for part in "$@"; do
    secrets=$cloud/secrets/$part
    mkdir -m 700 "$secrets"
    # The one thing that a person does: permit a new, empty database.
    echo yes >"$secrets/new"
    case $part in solo) solo ;; nodes) nodes ;; repairs) repairs ;; esac
done
say "No more is lost than promised. docs/launch.md says how to launch your own machines"
cat "$work/results"
