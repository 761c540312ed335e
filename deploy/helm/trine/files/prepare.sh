# shellcheck shell=bash
# Runs after api.sh, before each start of a pod. The first pod may found the cluster while the ConfigMap
# RELEASE-new exists, and deletes it before its agent starts. So the loss of all volumes founds nothing.
dir=/var/lib/trine
mapfile -t arguments < <(grep . /settings/arguments)
if [ "$POD" = "$RELEASE-0" ] && [ ! -e "$dir/state" ]; then
    permit=$(api GET "configmaps/$RELEASE-new")
    [[ $permit != *"$(</secrets/cluster-id)"* ]] || install -m 600 /secrets/cluster-id /tmp/seed
fi
trine node prepare "$POD" --secrets /secrets --seed /tmp/seed --config /settings/trine.toml "${arguments[@]}"
[ -e "$dir/seed" ] || exit 0

if [ -n "$RESTORE_FROM" ] && [ ! -e "$dir/data" ]; then
    install -m 600 /restore/store.key /tmp/old.key
    trine restore --config "$dir/trine.toml" --from "$RESTORE_FROM" --key-file /tmp/old.key \
        --to "$RESTORE_TO" ${RESTORE_CLUSTER:+--cluster "$RESTORE_CLUSTER"}
fi
api DELETE "configmaps/$RELEASE-new" >/dev/null
