#!/usr/bin/env bash
# Gives this instance its node's place: the volume, the folder and the name.
# shellcheck source=contrib/launch/common.sh
. "$(dirname "$0")/common.sh"
given=$run/given
rm -rf "$given"
trap 'rm -rf "$given"' EXIT

# An empty node makes the cluster drop the old vote, and two machines must never use one vote.
succeed_old_instance() {
    local me old
    me=$(provider instance-id) || die "can't find this instance's id"
    [ -n "$me" ] || die "instance-id has printed nothing"
    old=$(secret_if_any "instance-$node")
    [ "$old" != "$me" ] || return 0
    [ -z "$old" ] || provider instance-gone "$old" ||
        die "$node is the instance $old, and the provider does not say that it is gone: wait, or end it"
    put_secret "instance-$node" "$me"
}

# The file `seed` permits a node to create the cluster. It is on one disk, and never among the secrets.
found_cluster() {
    local new ca key
    [ ! -e "$dir/trine.toml" ] || die "the secret cluster-id is missing: put it back from $dir/trine.toml"
    [ -e "$run/draft/$node/seed" ] || die "the secret cluster-id does not exist: waiting for the first member"
    new=$(secret_if_any new)
    [ "$new" = yes ] ||
        die "the secret cluster-id does not exist: for a new, empty cluster, set the secret \`new\` to yes"
    ca=$(secret_if_any ca)
    key=$(secret_if_any store-key)
    [ -z "$ca$key" ] || [ -e "$dir/seed" ] ||
        die "the secret cluster-id is missing: put it back, or delete ca and store-key if they are unused"
    say "founding the cluster $cluster"
    create_store_folder
    trine node create-secrets --out "$given" >/dev/null
    id=$(<"$given/cluster-id")
    write "$dir/seed" "$id" 644
    put_secret ca "$(cat "$given"/ca.{pem,key})"
    put_secret ca-cert "$(<"$given/ca.pem")"
    put_secret secrets "$(<"$given/secrets.toml")"
    [ -z "$store" ] || put_secret store-key "$(<"$given/store.key")"
    rm -r "$given"
    put_secret cluster-id "$id"
}

fetch_for_empty_folder() {
    local replaced value pair deadline=$((SECONDS + 60))
    # A replacement revokes the node's certificates, so new ones should come after it.
    while :; do
        replaced=$(secret_if_any "replaced-$node")
        if [ "${replaced% *}" = "$volume" ] || ((SECONDS > deadline)); then break; fi
        sleep 2
    done
    value=$(secret ca-cert)
    [[ $value = *"$(sed '/END CERTIFICATE/q' "$etc/ca/ca.pem")"* ]] ||
        die "the secret ca is not the cluster's present CA: put the text of ca.pem and ca.key there"
    for pair in secrets-history:secrets-history.json incarnation:incarnation; do
        value=$(secret_if_any "${pair%:*}")
        [ -z "$value" ] || write "$given/${pair#*:}" "$value"
    done
    fetch_secret secrets "$given/secrets.toml"
    cp "$etc"/ca/ca.{pem,key} "$given"
    write "$dir/launch/replaced" "$replaced"
}

succeed_old_instance
volume=$(secret_if_any "volume-$node")
if provides volume-attach; then "$here/volume.sh" "${volume:-main}" "$dir"; fi
id=$(secret_if_any cluster-id)
[ -n "$id" ] || found_cluster
[[ $id =~ ^[A-Za-z0-9_-]+$ ]] || die "the secret cluster-id is damaged: put it back from a node's trine.toml"
write "$given/cluster-id" "$id"
prepare() { trine node prepare "$node" --dir "$dir" --secrets "$given" "${node_args[@]}"; }
# The folder of another node is refused before its keys are exchanged.
[ ! -e "$dir/trine.toml" ] || prepare
"$here/secrets.sh" fetch
[ -e "$dir/trine.toml" ] || { fetch_for_empty_folder; prepare; }
# Another new instance may have taken the place meanwhile.
succeed_old_instance
if provides name-take; then provider name-take "$host" || die "can't point $host at this instance"; fi
