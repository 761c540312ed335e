#!/usr/bin/env bash
# Builds with optimization and runs trine-torture with the arguments (see `trine-torture --help`).
# --record keeps the table, the picture and the numbers in bench/results/.
# On MySQL 8.4: run `mysql-for-tests.sh 8.4`, and set TRINE_TEST_MYSQL=/var/cache/trine-mysql-8.4.
set -euo pipefail
cd "$(dirname "$0")/.."

arguments=()
for a in "$@"; do
    if [ "$a" = --record ]; then arguments+=(--out bench/results); else arguments+=("$a"); fi
done

bash scripts/install.sh tests
case " $* " in *" mysql "*) bash scripts/mysql-for-tests.sh ;; esac
cargo build --profile demo --workspace --bins
exec bash scripts/as-root.sh "${CARGO_TARGET_DIR:-target}/demo/trine-torture" "${arguments[@]}"
