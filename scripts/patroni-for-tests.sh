#!/usr/bin/env bash
# Gets the haproxy.cfg that Patroni ships, for the test with HAProxy. The file comes from Debian's package,
# which is not installed. Prints the file's path.
# Usage: patroni-for-tests.sh [FOLDER]    (default: /var/cache/trine-patroni)
#        patroni-for-tests.sh --program   (installs Patroni itself, and prints the folder of its programs)
#
# Exit code 3: the package is not available.
set -euo pipefail
unavailable() { printf 'unavailable: Patroni'\''s haproxy.cfg: %s\n' "$*" >&2; exit 3; }

if [ "${1:-}" = --program ]; then
    # Debian's Patroni is too old for quorum commits. The user postgres must be able to run this Python.
    venv=/var/cache/trine-patroni/venv
    [ -x "$venv/bin/python" ] || /usr/bin/python3 -m venv --without-pip "$venv"
    python3 -m pip --python "$venv/bin/python" install --quiet --disable-pip-version-check \
        'patroni[etcd3,psycopg2-binary]==4.*' >&2
    printf '%s\n' "$venv/bin"
    exit 0
fi

dir=$(realpath -m "${1:-/var/cache/trine-patroni}")
file=$dir/haproxy.cfg
if [ -s "$file" ]; then
    printf '%s\n' "$file"
    exit 0
fi
for program in apt-get dpkg-deb; do
    command -v "$program" >/dev/null || unavailable "$program is missing: this needs Debian or Ubuntu"
done
mkdir -p "$dir" 2>/dev/null && [ -w "$dir" ] || unavailable "can't write to $dir"
new=$(mktemp -d "$dir/new.XXXXXX")
trap 'rm -rf "$new"' EXIT
cd "$new"
get() { apt-get -q -o APT::Sandbox::User=root -o Acquire::Retries=2 download patroni >log 2>&1; }
# Without lists of packages, apt knows no package. Only root can get the lists.
get || { [ "$(id -u)" -eq 0 ] && apt-get -q update >log 2>&1 && get; } || unavailable "$(tail -n 1 log)"
dpkg-deb -x patroni_*.deb files
[ -s files/usr/share/doc/patroni/examples/haproxy.cfg ] || unavailable "the package does not contain it"
# In one step, so that a script that runs at the same time finds the whole file or none.
mv files/usr/share/doc/patroni/examples/haproxy.cfg "$file"
printf '%s\n' "$file"
