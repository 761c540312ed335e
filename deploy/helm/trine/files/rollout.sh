# shellcheck shell=bash
# Runs after api.sh, after each installation and upgrade. Kubernetes replaces no pod by itself. This replaces
# one at a time, when its agent says that the cluster can spare it, and ends when all are new and ready.
# Each round begins with what Kubernetes and the agents say, so the Job may be killed at any moment.
try_settings /tmp/secrets

# Sets `wanted` to the revision of this Job's values, or to nothing.
read_revision() {
    local nodes
    wanted=''
    # A refusal means that the release is uninstalled.
    nodes=$(api GET "statefulsets/$NAME") || [[ $(</tmp/code) = 40[13] ]] || seen=$SECONDS
    if [ "$(jq -r '.metadata.annotations["trine/values"]' <<<"$nodes")" = "$VALUES" ]; then
        seen=$SECONDS
        wanted=$(jq -r 'select(.status.observedGeneration == .metadata.generation).status.updateRevision' \
            <<<"$nodes")
    fi
    ((SECONDS < seen + 60)) || refuse "the StatefulSet $NAME is missing, or has other values"
}

grow_claims() {
    local path size failed=0
    for path in "persistentvolumeclaims/data-$NAME-"{0,1,2}; do
        size=$(api GET "$path" | jq -r .spec.resources.requests.storage) || failed=1
        if is_smaller "${size:-$SIZE}" "$SIZE"; then
            api PATCH "$path" "$(jq -n '.spec.resources.requests.storage = env.SIZE')" >/dev/null || failed=1
        fi
    done
    return $failed
}

read_pods() {
    local n pod
    for n in 0 1 2; do
        pod=$(api GET "pods/$NAME-$n" | jq -er --arg wanted "$wanted" '[.metadata.uid, .status.podIP // "-",
            .metadata.labels["controller-revision-hash"] == $wanted,
            if .metadata.deletionTimestamp then "terminating"
            elif any(.status.conditions[]?; .type == "Ready" and .status == "True") then "ready"
            elif any(.status.containerStatuses[]?; .name == "trine" and .state.running) then "running"
            elif .status.phase == "Pending" then "pending" else "down" end] | @tsv') || return 1
        read -r "uid[$n]" "ip[$n]" "is_new[$n]" "state[$n]" <<<"$pod"
    done
}

passes() { [[ ${state[$1]} = r* && $(check "${ip[$1]}" "$2") = 200* ]]; }

# Stops pod $1 if the cluster can spare it. Otherwise fails, and sets `why`.
replace() {
    local verdict='200 idle' other options="{\"preconditions\": {\"uid\": \"${uid[$1]}\"}}"
    # A budget refuses with 429. If curl repeated a request, the pod would go on an old verdict.
    # shellcheck disable=SC2034
    local needed=("$READINESS") path retries=0
    [[ ${state[$1]} != r* ]] || verdict=$(check "${ip[$1]}" stoppable)
    # A container that has ended comes back, which a pod with the new values may not.
    for other in 0 1 2; do
        why="$NAME-$other does not start"
        [[ ${state[$1]} != down || ${is_new[other]} = false || ${state[other]} = r* ]] || return 1
    done
    if [ "$verdict" = '200 idle' ]; then
        api DELETE "pods/$NAME-$1" "$options" >/dev/null
        return
    fi
    case "$verdict ${state[$1]}" in
        200*) ;;
        # An agent of an earlier release lacks this check, and one that is cut off knows nothing.
        404* | 000*running | *'needed running') needed+=(read-only-sync writer) ;;
        000*) why="$NAME-$1 does not answer on port 8008"; return 1 ;;
        *) why="$NAME-$1 can't be spared (${verdict#* }): see \`trine status\`"; return 1 ;;
    esac
    # The agent's reports may be a second old, and Kubernetes's conditions half a minute.
    for other in 0 1 2; do
        for path in "${needed[@]}"; do
            [ $other = "$1" ] || passes $other "$path" || { why="$NAME-$other is not ready"; return 1; }
        done
        [ "${is_new[other]}" = false ] || passes $other configured || return 1
        why="$NAME-$other is not ready"
        [[ ${state[$1]} != ready || ${state[other]} = ready ]] || return 1
    done
    # If a sidecar keeps all pods unready, the budget would let none go.
    [ "${state[$1]}" = ready ] || { api DELETE "pods/$NAME-$1" "$options" >/dev/null; return; }
    # The budget keeps this and the drain of a machine apart.
    why="Kubernetes does not evict $NAME-$1"
    api POST "pods/$NAME-$1/eviction" "{\"apiVersion\": \"policy/v1\", \"kind\": \"Eviction\",
        \"metadata\": {\"name\": \"$NAME-$1\"}, \"deleteOptions\": $options}" >/dev/null
}

# Succeeds when nothing is left to do.
round() {
    local n old=() primary=()
    why='a pod ends, or is missing'
    read_pods && [[ ${state[*]} != *terminating* ]] || return 1
    for n in 2 1 0; do
        if [ "${is_new[n]}" = true ]; then
            [[ ${state[n]} != r* || $(check "${ip[n]}" configured) != 503* ]] ||
                refuse "$NAME-$n has refused the settings, and runs with the earlier ones: see" \
                    "\`trine status\`. To try them again, delete the pod"
        elif passes $n primary; then
            primary=("$n")
        else
            old+=("$n")
        fi
    done
    # The primary comes last, so it moves once.
    ((${#old[@]})) || old=("${primary[@]}")
    for n in "${old[@]}"; do
        if replace "$n"; then why="$NAME-$n is replaced"; break; fi
    done
    [ -z "${old[*]}" ] || return 1
    for n in 0 1 2; do
        why="$NAME-$n is not ready"
        [ "${state[n]}" = ready ] || return 1
        why="$NAME-$n fails its checks, or its port 8008 is closed to this Job"
        passes $n "$READINESS" && passes $n configured || return 1
    done
}

seen=$SECONDS uid=() ip=() is_new=() state=() why='' has_asked=''
while :; do
    read_revision
    if [ -n "$wanted" ]; then
        # A pod on a full disk may need this first.
        [ -n "$has_asked" ] || grow_claims || true
        has_asked=yes
        if round; then break; fi
        say "waiting: $why"
    fi
    sleep 1
done
grow_claims || refuse "the pods are new, but a claim does not grow to $SIZE. Allow its class to expand, or" \
    "replace one claim after the other"
echo "all pods are new and ready"
