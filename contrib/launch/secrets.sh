#!/usr/bin/env bash
# Keeps this machine's secrets and the provider's alike, so that the next instance finds what a rotation has
# changed. Usage: secrets.sh [fetch]     With `fetch`, it does only what the agent's start needs.
# shellcheck source=contrib/launch/common.sh
. "$(dirname "$0")/common.sh"
exec 8>"$run/secrets.lock"
flock 8

# Says whether the key file with the text $1 has a key that the text $2 lacks.
has_more_keys() { [ -n "$(comm -23 <(keys_in "$1") <(keys_in "$2"))" ]; }
keys_in() { grep -oE '^[0-9a-f]+ [0-9a-f]+' <<<"$1" | sort -u; }

# A rotation only adds keys. So the side with more keys is the newer one, and no key is ever dropped.
exchange_store_key() {
    local theirs ours
    theirs=$(secret_if_any store-key)
    ours=$(content "$key_file")
    if has_more_keys "$ours" "$theirs"; then
        if has_more_keys "$theirs" "$ours"; then
            die "$key_file and the secret store-key have different keys: put all their lines into the secret"
        fi
        [ "$role" = replica ] || put_secret store-key "$ours"
    elif has_more_keys "$theirs" "$ours"; then
        write "$key_file.new" "$theirs"
        # This binds a key to its database, or fails.
        [ "$role" != solo ] ||
            trine store init --store="$store" --cluster="$cluster" --key-file="$key_file.new" >/dev/null
        mv "$key_file.new" "$key_file"
    elif [ -z "$ours" ]; then
        die "the secret store-key has no key: wait for the first instance, or put the key file there"
    fi
}

# The side that has changed since the last exchange is the newer one.
exchange_ca() {
    local theirs ours known
    theirs=$(secret ca)
    mkdir -p "$etc/ca"
    # `trine rotate ca` holds this lock.
    exec 9<"$etc/ca"
    flock 9
    ours=$(content "$etc/ca/ca.pem"; content "$etc/ca/ca.key")
    known=$(content "$etc/ca.known")
    if [ "$theirs" != "$known" ] || [ -z "$ours" ]; then
        write "$etc/ca/ca.pem" "$(sed -n '/BEGIN CERTIFICATE/,/END CERTIFICATE/p' <<<"$theirs")" 644
        write "$etc/ca/ca.key" "$(sed -n '/BEGIN.*PRIVATE KEY/,/END.*PRIVATE KEY/p' <<<"$theirs")"
        write "$etc/ca.known" "$theirs"
    elif [ "$ours" != "$known" ]; then
        put_secret ca "$ours"
        write "$etc/ca.known" "$ours"
    fi
    exec 9<&-
}

fetch_for_replica() {
    if [ ${#api[@]} -gt 0 ]; then
        fetch_secret ca-cert "$etc/ca.pem"
        fetch_secret replica-token "$etc/replica-token"
    fi
    [ "$engine" = mysql ] || [ "$engine" = volume ] || return 0
    local old
    old=$(content "$etc/app-password")
    fetch_secret app-password "$etc/app-password"
    [ "$old" = "$(<"$etc/app-password")" ] || systemctl try-restart --no-block trine
}

publish() {
    if [ -z "$2" ] || [ "$2" = "$(content "$run/published/$1")" ]; then return 0; fi
    put_secret "$1" "$2"
    write "$run/published/$1" "$2"
}

publish_all() {
    local history token
    if [ "$role" = node ]; then
        # The history says which rotations a node has, so it must never be ahead of the secrets.
        history=$(content "$dir/secrets-history.json")
        publish secrets "$(<"$dir/secrets.toml")"
        publish secrets-history "$history"
        publish incarnation "$(content "$dir/incarnation")"
    fi
    publish ca-cert "$(<"$folder/tls/ca.pem")"
    publish app-password "$(toml_string app_password "$folder/secrets.toml")"
    token=$(trine replica-token --dir "$dir")
    publish replica-token "$token"
    [ -z "${TRINE_DISK_MAX_GIB:-}" ] ||
        publish used-gib "$(disks | awk '$4 > most { most = $4 } END { print int(most / 2 ^ 30) }')"
}

# A machine that came before its replacement was complete is shut out together with the old one.
rejoin_if_shut_out() {
    [ "$(systemctl show --value -p ExecMainStatus trine)" = 3 ] || return 0
    local replaced
    replaced=$(secret_if_any "replaced-$node")
    [ "$replaced" != "$(content "$dir/launch/replaced")" ] || return 0
    say "the cluster has replaced $node since this folder was made: joining again"
    [ ! -e "$dir/state" ] || mv "$dir/state" "$dir/launch/state-before-$EPOCHSECONDS"
    rm -f "$dir/trine.toml"
    systemctl restart --no-block trine-launch
    exit 0
}

[ -z "$store" ] || exchange_store_key
case $role in
    node) exchange_ca ;;
    replica) fetch_for_replica; exit ;;
esac
[ "${1:-}" != fetch ] || exit 0
[ "$role" != node ] || rejoin_if_shut_out
# Another node may have missed a rotation.
if provides secret-put && is_primary; then publish_all; else rm -rf "$run/published"; fi
