#!/bin/sh
# Starts MySQL's server for the tests. The server needs 10 s of processor time to create an empty data
# directory, and each cluster needs three. So the server creates one for each set of settings, and this
# script copies this directory from then on. All other calls go to the server unchanged.
folder=$(dirname "$(dirname "$(readlink -f "$0")")")
server=$folder/bin/mysqld
case " $* " in *" --initialize-insecure "*) ;; *) exec "$server" "$@" ;; esac
data= kind=
for argument; do
    case $argument in
        --datadir=*) data=${argument#*=} ;;
        --tmpdir=*) ;;
        --defaults-file=*) kind="$kind $(cat "${argument#*=}")" ;;
        *) kind="$kind $argument" ;;
    esac
done
made=$folder/made/$(printf '%s' "$kind" | cksum | tr ' ' -)
if [ -d "$made" ]; then
    mkdir -p "$data" && exec cp -a "$made/." "$data/"
fi
"$server" "$@" || exit
# auto.cnf is the identity of one server. Without this file, each server creates its own.
cp -a "$data" "$made.$$" && rm -f "$made.$$/auto.cnf" && mv -T "$made.$$" "$made" 2>/dev/null ||
    rm -rf "$made.$$"
