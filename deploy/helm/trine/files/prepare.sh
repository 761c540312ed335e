# shellcheck shell=bash disable=SC2154
# Runs after api.sh, before each start of a pod.
#
# The first pod founds the cluster only with a permit, which it uses up before its agent starts. So the loss
# of all volumes founds nothing. With new secrets, the permit is the ConfigMap NAME-new. Given secrets may be
# those of a cluster that has data. Then each pod says in the ConfigMap NAME-origin that it is empty, and the
# first one needs the word of both others. The key `used` there ends this for the present restore values.
dir=/var/lib/trine origin=configmaps/$NAME-origin
prepare() { trine node prepare "$POD" --secrets /secrets --config /tmp/config.toml "${arguments[@]}" "$@"; }
record() { api PATCH "$origin" "{\"data\": {$1}}" >/dev/null; }

use_up() {
    local own
    own=$(cat $dir/incarnation 2>/dev/null || true)
    record "\"used\": \"$ROUND\", ${own:+\"incarnation\": \"$own\",}
        \"$NAME-0\": null, \"$NAME-1\": null, \"$NAME-2\": null"
}

restore() {
    [ -e /restore/store.key ] || refuse "restore.keySecret must name a Secret with the key store.key"
    # A rehearsal may have copied the values of a real restore.
    [ "${RESTORE_REPLACE:-$NAME}" = "$NAME" ] || refuse "restore.replace is only for a release with this name"
    install -m 600 /restore/store.key /tmp/old.key
    trine restore --config $dir/trine.toml --from "$RESTORE_FROM" --key-file /tmp/old.key \
        --to "$RESTORE_TO" ${RESTORE_CLUSTER:+--cluster "$RESTORE_CLUSTER"} \
        ${RESTORE_REPLACE:+--replace "$RESTORE_REPLACE"} "$@"
}

found() {
    install -m 600 /secrets/cluster-id /tmp/seed
    prepare --seed /tmp/seed
    [ -z "$RESTORE_FROM" ] || restore
}

# Sets `verdict` to `empty` for a first pod that may found the cluster, and `data` to what the pods have said.
ask_pods() {
    local n
    while :; do
        data=$(api GET "$origin" | jq -e '.data // {}')
        verdict=$(jq -r 'if .used == env.ROUND or .used and env.RESTORE_FROM == "" then "used"
            elif .[env.POD] != env.ROUND then "unsaid"
            elif env.POD == env.NAME + "-0" and all(.["\(env.NAME)-\(1, 2)"]; . == env.ROUND) then "empty"
            else "open" end' <<<"$data")
        case $verdict in
            used | empty) return ;;
            unsaid) record "\"$POD\": \"$ROUND\"" ;;
        esac
        say "$POD is empty, and waits: $NAME-0 makes the first copy when all three pods are empty"
        # A pod that runs since before these values has said nothing.
        for n in 0 1 2; do
            [[ $(check "$NAME-$n.$NAME-nodes.$DOMAIN" health) != 200* ]] || use_up
        done
        sleep 2
    done
}

begin() {
    local permit verdict data incarnation
    permit=$(api GET "configmaps/$NAME-new")
    if [[ $permit = *"$(</secrets/cluster-id)"* ]]; then
        [ "$POD" != "$NAME-0" ] || found
        return
    fi
    [[ -e /secrets/seed || -n $RESTORE_FROM ]] || return 0
    ask_pods
    incarnation=$(jq -r '.incarnation // 0' <<<"$data")
    if [ "$verdict" = used ]; then
        [ -z "$RESTORE_FROM" ] || echo "the cluster has had data since restore.from was set, so nothing is" \
            "restored. If all volumes are lost, uninstall the release, and install it again"
        ((incarnation <= $(cat $dir/incarnation 2>/dev/null || echo 0))) ||
            trine restore --config $dir/trine.toml --in-place --join "$incarnation" --yes "$NAME"
    elif ! grep -sqFf <(grep -o '^[^#]\{20,\}' /secrets/store.key) /restore/store.key; then
        [ -e /secrets/seed ] || refuse "restore.keySecret lacks this cluster's key: name the cluster's own" \
            "Secret, or restore into a release with new secrets"
        found
    elif grep -sq '"store.url=' /secrets/source.json; then
        refuse "these are the secrets of a second site, and the other may lead: restore with new secrets"
    elif [ -z "$RESTORE_REPLACE" ]; then
        refuse "the old cluster $NAME may still run or come back. For a rehearsal, choose another name. To" \
            "take its place and stop its writes, set restore.replace=$NAME"
    else
        # The cluster keeps its name and secrets, but no longer follows what it has once come from.
        rm -f $dir/state/specification.json
        restore --in-place --newest-only --yes "$NAME"
    fi
}

[ -z "$STORE_FOLDER" ] || mkdir -p "$STORE_FOLDER" || true
prepare
if [ ! -e $dir/data ] && [[ $POD = "$NAME-0" || -e /secrets/seed || -n $RESTORE_FROM ]]; then begin; fi
if [ -e $dir/seed ]; then
    use_up
    api DELETE "configmaps/$NAME-new" >/dev/null
elif [ -e $dir/data ]; then
    [ -z "$RESTORE_FROM" ] || echo "the volume has data, so nothing is restored"
    # A pod with data starts without Kubernetes's API.
    retries=0 use_up || true
fi
