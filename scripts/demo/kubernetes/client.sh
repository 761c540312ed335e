#!/usr/bin/env bash
# The clients of demo/kubernetes.sh. The variables are the keys of the application's Secret.
# Usage: client.sh write | load SECONDS | sql STATEMENT [HOST PASSWORD]
# shellcheck disable=SC2154
set -uo pipefail

sql() {
    if [[ $uri = mysql:* ]]; then
        local trust=(--ssl-ca=/etc/db-app/ca.pem --ssl-verify-server-cert)
        [ -z "${2:-}" ] || trust=(--ssl --skip-ssl-verify-server-cert)
        MYSQL_PWD=${3:-$password} mariadb "${trust[@]}" -NB -h "${2:-$host}" -u "$username" \
            "$database" -e "$1"
    else
        local other=${uri/@$host/@${2:-$host}}
        # Another release has another CA.
        [ -z "${2:-}" ] || other="${other%%&sslmode=*}&sslmode=require"
        psql -XAtq "${other/$password/${3:-$password}}" -c "$1"
    fi
}

# Each row needs a new connection, so a pause includes the time in which the Service leads to no pod.
write() {
    for ((row = 1; ; row++)); do
        if sql "insert into ledger values ($row$1)"; then echo "$(date +%s%3N) $1 $row$1" >>/tmp/ledger; fi
        sleep 0.1
    done
}

load() {
    local query='select count(md5(i::text)) from generate_series(1, 300000) i'
    [[ $uri != mysql:* ]] || query='select benchmark(1000000, md5(1))'
    while ((SECONDS < $1)); do sql "$query" >/dev/null; done
}

case $1 in
    sql) sql "${@:2}" ;;
    load) for _ in {1..16}; do load "$2" & done ;;
    write)
        until sql 'create table if not exists ledger (id bigint primary key)'; do sleep 1; done
        for client in 1 2; do write $client & done
        ;;
esac && wait
