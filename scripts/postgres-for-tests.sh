#!/usr/bin/env bash
# Installs a major version of PostgreSQL into /var/cache/trine-postgresql-VERSION.
# Usage: postgres-for-tests.sh VERSION
set -euo pipefail
# conda-forge has no build of it.
[ "$1" != 19 ] || exec bash "$(dirname "$0")/mysql-for-tests.sh" --postgres
dir=/var/cache/trine-postgresql-$1
[ ! -e "$dir/complete" ] || exit 0
if ! command -v micromamba >/dev/null; then
    echo "error: PostgreSQL $1 for the tests comes from conda-forge: install micromamba" >&2
    exit 1
fi
rm -rf "$dir"
micromamba create -qy -p "$dir" -c conda-forge "postgresql=$1"
touch "$dir/complete"
