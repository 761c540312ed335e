#!/usr/bin/env bash
# The life of the deb on three machines with systemd: the manual's page as it is printed, an upgrade, a purge
# and a new installation. TRINE_BIN names the program.
# shellcheck disable=SC2016 # The machines expand what is in single quotes.
set -Eeuo pipefail
cd "$(dirname "$0")/../.."
work=$(mktemp -d "${TRINE_TEST_DIR:-/var/tmp}/package.XXXXXX")
trap 'bash scripts/hosts/machines.sh down "$work/m" || true; rm -rf "$work"' EXIT
trap 'echo "FAILED in line $LINENO"; on 1 sudo journalctl -u trine -n 40 >&2' ERR

on() {
    echo "[$SECONDS s] m$1\$ ${*:2}" >&2
    timeout 300 bash scripts/hosts/machines.sh on "$work/m" "$1" "set -eo pipefail; ${*:2}" </dev/null
}
on_each() { for n in 1 2 3; do on "$n" "$@" || return; done; }

# Repeats the command $1 on the first machine until it prints all further arguments.
repeat() {
    local deadline=$((SECONDS + 120)) said words
    while [ "$SECONDS" -lt "$deadline" ]; do
        said=$(on 1 "$1" || true)
        for words in "${@:2}"; do grep -qwF "$words" <<<"$said" || { sleep 1; continue 2; }; done
        echo "$said"
        return
    done
    echo "$said"
    return 1
}
healthy() { repeat 'sudo trine status' healthy; }
sql() { on 1 "psql -At \"\$(sudo trine endpoints | grep -o 'postgres[ql]*://[^ ]*' | sed -n 1p)\" -c '$1'"; }
agents() { on_each systemctl show trine -p MainPID -p ActiveState; }
checksums() { on_each 'sudo tar -C /var/lib/trine --sort=name --warning=no-file-ignored -c . | cksum'; }

export DPKG_DEB_COMPRESSOR_TYPE=none
DIST=$work bash scripts/build/package.sh deb
dpkg-deb --raw-extract "$work"/trine_*.deb "$work/next"
sed -i '/^Version:/s/$/+next/' "$work/next/DEBIAN/control"
dpkg-deb --build "$work/next" "$work/next.deb"
bash scripts/hosts/machines.sh up "$work/m" "$work"/*.deb
rm -r "$work/next" "$work"/*.deb

echo '==> The page'
typed=0
# shellcheck disable=SC2162 # Like the user's shell, `read` joins the lines that end with a backslash.
while read line; do
    case $line in
        *'# on each machine') on_each "$line"; typed=$((typed + 2)) ;;
        *'# repeat until'*)
            mapfile -t expected < <(grep -o '"[^"]*"' <<<"$line" | tr -d '"')
            repeat "$line" "${expected[@]}" ;;
        *'trine drill'*)
            # On a busy host, a pause may miss its aim. All else must be right.
            on 1 "$line" | tee "$work/drill" || grep -q 'MISSED$' "$work/drill"
            [ "$(grep -cE '(good|MISSED)$|^RPO: 0 of' "$work/drill")" = 4 ]
            [ "$(grep -c '^!' "$work/drill" || true)" = 0 ] ;;
        *) on 1 "$line" ;;
    esac
    typed=$((typed + 1))
done < <(sed -n 's/^    //p' docs/three-machines.md)
[ "$typed" -le 12 ]
on_each 'test "$(stat -c %U:%a /var/lib/trine/secrets.toml)" = root:600'
on 1 'for c in status check "backup list" agent; do (! trine $c 2>&1) | grep "with sudo"; done'
on 1 'ls /usr/share/man/man1/trine{,-status}.1.gz'
on 1 '. /usr/share/bash-completion/completions/trine; complete -p trine'
sql 'create table kept as select generate_series(1, 1000) n'

echo '==> An upgrade restarts nothing, although needrestart sees the old program'
before=$(agents)
on_each sudo NEEDRESTART_MODE=a apt-get install -y ./next.deb
on 1 'sudo needrestart -b -l | grep trine.service; sudo needrestart -l -r a'
[ "$(agents)" = "$before" ]

echo '==> The old agents start guards of their own version'
healthy
on 1 sudo trine drill --aim 120
on_each 'sudo readlink "/proc/$(pgrep -x trine -P "$(systemctl show trine -P MainPID)" -a |
    sed -n "s/ .* guard .*//p")/exe" | grep deleted'
[ "$(agents)" = "$before" ]

echo '==> Without the rule of the package, needrestart does restart the node, into the new program'
on 1 'sudo rm /etc/needrestart/conf.d/trine.conf; sudo needrestart -l -r a'
on 1 'sudo test "/proc/$(systemctl show trine -P MainPID)/exe" -ef /bin/trine'
healthy

echo '==> One command brings the other nodes into the new program, and systemd notices nothing'
before=$(agents)
on 1 sudo trine upgrade --yes
on_each 'sudo test "/proc/$(systemctl show trine -P MainPID)/exe" -ef /bin/trine'
[ "$(agents)" = "$before" ]
healthy

echo '==> A removal stops the node. No step of the package changes the data, or starts the node'
on_each 'sudo dpkg --remove trine; test ! -e /usr/bin/trine; ! pgrep -af "/var/lib/[t]rine"'
before=$(checksums)
on_each 'sudo dpkg --purge trine; sudo dpkg --install next.deb'
on_each '! systemctl is-active trine && ! systemctl is-enabled trine'
[ "$(checksums)" = "$before" ]

echo '==> A start fails if the agent does, and else returns with open ports'
on 3 'sudo mv /var/lib/trine/secrets.toml .; ! sudo systemctl start trine'
on 3 'sudo systemctl stop trine; sudo mv secrets.toml /var/lib/trine'
for n in 3 2 1; do on "$n" "sudo systemctl start trine; : </dev/tcp/10.0.$n.11/6432"; done
healthy
[ "$(sql 'select sum(n) from kept')" = 500500 ]

echo '==> A machine that is replaced ends for good, and an empty one joins with one command'
on 1 'sudo trine node replace n3 --address 10.0.3.11 --ca-dir prod/ca --yes'
on 3 'until systemctl is-failed trine; do sleep 1; done; sudo find /var/lib/trine -mindepth 1 -delete'
on 1 'sudo cat n3.join | ssh 10.0.3.11 "cat >n3.join"'
on 3 'sudo trine node join n3.join; systemctl is-enabled trine'
healthy
