#!/usr/bin/env bash
# Runs patroni.py, and keeps its table in bench/results. Needs root.
# Usage: bench/patroni.sh TRINE [ROUNDS]
set -euo pipefail
here=$(dirname "$0")
programs=$(bash "$here/../scripts/install.sh" patroni-program)
work=$(mktemp -d /var/tmp/trine-patroni.XXXXXX)
trap 'rm -rf "$work"' EXIT
chown postgres "$work"
chmod 755 "$work"
PATH=$programs:$(printf '%s\n' /usr/lib/postgresql/*/bin | sort -V | tail -n 1):$PATH
mkdir -p /run/netns
# All servers and their networks end with the namespace. Its first process is a shell, because it must reap
# the killed ones.
unshare --net --pid --kill-child --mount-proc \
    bash -c 'mount -t tmpfs tmpfs /run/netns && ip link set lo up && python "$@"; exit' - \
    "$here/patroni.py" "$(realpath "$1")" "$work" "${2:-3}" | tee "$work/table"
cp "$work/table" "$here/results/patroni.md"
