#!/usr/bin/env bash
# Four clients write to the database with the URI $1. Each acknowledged row becomes a line of the ledger:
# the time in milliseconds, the client, and the row's id. The ids are random, so no lost row comes again.
for client in 1 2 3 4; do
    while sleep 0.1; do
        psql -XAtq "$1" <<<'insert into ledger values (gen_random_uuid()) returning id \watch 0.02'
    done | while read -r id; do
        [ -z "$id" ] || echo "$((${EPOCHREALTIME/[.,]/} / 1000)) $client $id"
    done >>/mnt/cloud/ledger &
done
wait
