#!/usr/bin/env bash
# Builds with optimization and runs trine-torture with the arguments (see `trine-torture --help`).
# --record keeps the table, the picture and the numbers in bench/results/.
# For another version, set TRINE_TEST_MYSQL=/var/cache/trine-mysql-8.4, or put a folder such as
# /var/cache/trine-postgresql-19/bin first in PATH. The script installs what is missing there.
set -euo pipefail
cd "$(dirname "$0")/../.."

arguments=()
for a in "$@"; do
    if [ "$a" = --record ]; then arguments+=(--out bench/results); else arguments+=("$a"); fi
done

needed=(tests) folders=$PATH
case " $* " in
    *[\ =]mysql\ *) folders+=:${TRINE_TEST_MYSQL:-/var/cache/trine-mysql} ;;
    *[\ =]firebird\ * | *-docker\ *) needed=(ci) ;;
esac
mapfile -t versions < <(grep -oP '/var/cache/trine-\K(postgresql|mariadb|mysql)[-.0-9]*' <<<"$folders")
bash scripts/install.sh "${needed[@]}" "${versions[@]}" >/dev/null
cargo build --release --workspace --bins
exec bash scripts/hosts/as-root.sh "${CARGO_TARGET_DIR:-target}/release/trine-torture" "${arguments[@]}"
