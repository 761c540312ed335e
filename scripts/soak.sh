#!/usr/bin/env bash
# Runs what takes hours, or depends on chance. After a failure, the other parts still run.
set -euo pipefail
cd "$(dirname "$0")/.."
failed=()
part() { "$@" || failed+=("$*"); }
scenarios='binary(faults) and not test(/versions::/)'

part bash scripts/test.sh --tier soak
# trine and the harness take the newest PostgreSQL, and the first MariaDB in PATH.
for version in 17 18; do
    part env "PATH=$PATH:/var/cache/trine-postgresql-$version/bin" \
        bash scripts/test.sh --tier soak -E "$scenarios and not test(/mariadb|mysql|volume|redis/)"
done
part env "PATH=/var/cache/trine-mariadb-11/bin:$PATH" \
    bash scripts/test.sh --tier soak -E "$scenarios and test(/mariadb/)"
for version in 8.0 8.4; do
    mysql=TRINE_TEST_MYSQL=/var/cache/trine-mysql-$version
    part env "$mysql" bash scripts/test.sh --tier soak -E "$scenarios and test(/mysql/)"
    part env "$mysql" make torture ENGINE=mysql "SEED=$RANDOM"
done
for engine in postgres mariadb mysql redis; do part make torture "ENGINE=$engine" "SEED=$RANDOM"; done
part make test-aws
for engine in postgres mariadb; do part make demo-kubernetes "ENGINE=$engine"; done
part make fuzz

[ ${#failed[@]} -gt 0 ] || exit 0
printf 'failed: %s\n' "${failed[@]}" >&2
exit 1
