#!/usr/bin/env bash
# Tries the chart with PostgreSQL on a kubelet of its own, in what comes after the installation.
# Usage: test/chart.sh [rollouts] [secrets] [volumes] [sources]     (default: all)
# It takes TRINE_BIN and ARCHIVE as demo/kubernetes.sh does. OLD_ARCHIVE is an image of the latest release.
set -Eeuo pipefail
cd "$(dirname "$0")/../.."
unset CONTEXT ENGINE
export PACKAGES=postgresql-17-pgvector
# shellcheck source=scripts/demo/kubernetes/common.sh
. scripts/demo/kubernetes/common.sh
released=bc26509f store=file:///mnt/store/backups

equal() { [ "$1" = "$2" ] || die "expected '$2', found '$1'"; }
ids() { kubectl get pod "$@" -o 'custom-columns=:metadata.uid'; }
key() { kubectl get secret "$1" -o json | jq -r --arg key "$2" '.data[$key] | @base64d'; }
admin() { kubectl exec -i "$(status .primary)" -- trine sql -- -XAtq -v ON_ERROR_STOP=1 -d app <<<"$1"; }
install() { helm install "$1" $chart "${values[@]}" --timeout 10m "${@:2}"; }
logged() { kubectl logs --tail 500 "${@:2}" | grep "$1"; }
on_kubelet() { bash scripts/hosts/kubernetes.sh enter $own "$@"; }

# Usage: refused WORDS COMMAND…
refused() {
    local said
    ! said=$("${@:2}" 2>&1) || die "\`${*:2}\` succeeds"
    [[ $said = *"$1"* ]] || die "\`${*:2}\` does not say '$1': $said"
}

remove() {
    # The default watcher of Helm 4.2 may give up at once, while the pods still terminate.
    helm uninstall "$1" --wait=legacy --cascade foreground --ignore-not-found
    kubectl delete pvc,job -l "app.kubernetes.io/instance=$1"
}

begin_case() {
    kubectl delete pod client --ignore-not-found
    remove db
    kubectl delete secret db-{app,cluster} --ignore-not-found
}

upgrade_beside_pending_pod() {
    local before
    before=$(ids db-{1,2})
    kubectl taint node kubelet closed:NoSchedule
    kubectl delete pod db-0
    # A pod that tolerates the taint would return, so the Jobs get this only by hand.
    upgrade --set settings.engine.parameters.work_mem=9MB &
    await admit_jobs
    sleep 10
    equal "$(ids db-{1,2})" "$before"
    kubectl taint node kubelet closed-
    wait $!
    equal "$(sql 'show work_mem')" 9MB
}

admit_jobs() {
    local jobs=(-l app.kubernetes.io/name=trine-job) pod
    for pod in $(kubectl get pod "${jobs[@]}" --field-selector spec.nodeName= -o name); do
        kubectl patch "$pod" --type json \
            -p '[{"op":"add","path":"/spec/tolerations/-","value":{"key":"closed"}}]'
    done
    logged "can't be spared (needed)" "${jobs[@]}"
}

refuse_settings() {
    local before
    before=$(ids db-{0,1,2})
    refused 64Mi upgrade --set settings.engine.parameters.work_mem=64Mi
    equal "$(ids db-{0,1,2})" "$before"
    # Only a start shows that this one is wrong.
    refused 'has refused the settings' \
        upgrade --set settings.engine.parameters.shared_preload_libraries=absent
    kubectl delete pod "$(status .primary)"
    await status '[.nodes[].problem | strings | select(test("refused new settings"))] | length == 2'
    await is_ready
    upgrade
    status 'all(.nodes[].problem | strings; test("refused") | not)'
}

without_name_server() {
    local server
    server=$(on_kubelet pgrep -x coredns)
    on_kubelet kill -STOP "$server"
    kubectl delete pod "$(status .primary)"
    await is_ready
    on_kubelet kill -CONT "$server"
}

rollouts() {
    git archive $released $chart | tar -xC "$work"
    if [ -z "${OLD_ARCHIVE:-}" ]; then
        bash scripts/build/previous-version.sh --build-latest
        TRINE_BIN=$(bash scripts/build/previous-version.sh $released) DIST=$work/old \
            bash scripts/build/package.sh oci
    fi
    bash scripts/hosts/kubernetes.sh load $own "${OLD_ARCHIVE:-$(echo "$work"/old/*.oci.tar)}" old
    helm install db "$work/$chart" --set image.repository=localhost/old,image.tag=own --wait
    start_clients
    refused 'older than the chart' upgrade
    step "the released chart is upgraded" 0 upgrade "${values[@]}"
    step "an upgrade meets a pending pod" 0 upgrade_beside_pending_pod
    step "settings are refused" 0 refuse_settings
    step "a pod returns while DNS is down" 0 without_name_server
}

apply() { helm template db $chart "${values[@]}" "$@" | kubectl apply -f -; }
has_no_rollout() { ! kubectl get job -o name | grep rollout; }
applied() { apply "$@" && await has_no_rollout; }

secrets() {
    kubectl create secret generic db-app --from-literal 'password=my own/@pass' --from-literal api-key=mine
    install db
    start_clients
    equal "$(key db-app password) $(key db-app api-key)" 'my own/@pass mine'
    local backed=(--set "store.claim=store,store.url=$store") before
    step "a store gets its folder" 0 upgrade "${backed[@]}"
    ledger >"$work/ledger"
    kubectl exec db-0 -- trine backup
    kubectl exec db-0 -- sh -c 'trine node create-secrets --out /tmp/own >&2 && tar -cC /tmp own' |
        tar -xC "$work"
    remove db
    kubectl delete secret db-app
    install db "${backed[@]}" --set "restore.from=$store,restore.keySecret=db-cluster,restore.replace=db"
    equal "$(lost_rows) $(key db-app password)" '0 my own/@pass'
    await is_healthy
    result "a restore has the old name and password"

    remove db
    kubectl patch secret db-cluster -p "{\"stringData\": {\"seed\": \"$(key db-cluster cluster-id)\"}}"
    install db "${backed[@]}" --no-hooks
    await logged 'does not begin empty' db-0 -c prepare

    begin_case
    kubectl create secret generic db-cluster --from-file "$work/own"
    applied
    start_clients
    step "kubectl apply changes the resources" 0 applied --set resources.requests.cpu=200m
    equal "$(kubectl get pod db-{0,1,2} -o 'jsonpath={..containers[0]..requests.cpu}')" '200m 200m 200m'
    before=$(ids db-{0,1,2})
    applied --set settings.engine.parameters.work_mem=64Mi
    [[ $(kubectl get events -o json --field-selector reason=RolloutRefused) = *64Mi* ]] || die "no event"
    equal "$(ids db-{0,1,2})" "$before"
    step "a pod restarts with a refused setting" 0 kubectl delete pod db-1
    logged 'keeps its earlier settings' db-1 -c prepare
    apply
    lose_volumes db-{0,1,2}
    await kubectl exec db-0 -- true
    logged 'is empty, and joins' db-0 -c prepare
    ! logged founds db-0 -c prepare || die "the seed in the Secret has founded a second cluster"
    helm template db $chart | kubectl delete --ignore-not-found -f -
}

fill_volume() {
    local folder
    folder=$own/$(kubectl get pvc data-db-1 -o 'jsonpath={.spec.volumeName}')
    refused 'No space' on_kubelet dd if=/dev/zero of="$folder/filler" bs=1M
    kubectl delete pod db-1
    await kubectl exec db-1 -- curl -f localhost:8008/liveness
    kubectl exec db-1 -- rm /var/lib/trine/ballast
    on_kubelet rm "$folder/filler"
}

volumes() {
    install db --set storage.className=memory
    start_clients
    step "a pod starts on a full volume" '[01]' fill_volume
    begin_case
    install db
    start_clients
    step "the pods get another user" 0 upgrade --set podSecurityContext.runAsUser=50000
    equal "$(kubectl exec db-0 -- id -u)" 50000
    # A new copy would have no file of the old user.
    kubectl exec db-0 -- find /var/lib/trine/data/base -uid 6432 -print -quit | grep .
    step "the storage grows" 0 upgrade --set storage.size=20Gi
    step "a grown claim is replaced" 0 lose_volumes db-2
    equal "$(kubectl get pvc data-db-{0,1,2} -o 'jsonpath={..requests.storage}')" '20Gi 20Gi 20Gi'
    refused "can't shrink" upgrade --set storage.size=15Gi
    refused 'new, empty one' upgrade --set fullnameOverride=other
}

sources() {
    sed '1,/^---/d' scripts/demo/kubernetes/client.yaml | kubectl apply -f -
    install db --set "store.claim=store,store.url=$store-2,settings.engine.parameters.wal_level=logical"
    start_clients
    admin "create extension vector; create role mover login replication password 'of-the-mover' in role app"
    admin "create database english owner app template template0 locale 'en_US.UTF-8'"
    refused absent_table sql 'table absent_table'
    await logged absent_table "$(status .primary)"

    await kubectl exec db-0 -- trine follow --allow
    install far --set "store.claim=store,follow.store=$store-2,follow.keySecret=db-cluster"
    helm upgrade far $chart --reuse-values --set podAnnotations.restart=1
    await kubectl exec db-0 -- trine demote
    kubectl exec far-0 -- trine promote --wait 3m
    ledger >"$work/ledger"
    equal "$(lost_rows far)" 0
    result "a second site takes over"
    remove db

    kubectl exec far-0 -- cat /var/lib/trine/tls/ca.pem >"$work/ca.pem"
    kubectl create secret generic old --from-file "$work/ca.pem" \
        --from-literal 'url=postgresql://mover:of-the-mover@far/app?sslrootcert=/mnt/source/ca.pem'
    install new --set follow.urlSecret=old,secrets.app=db-app,podSecurityContext.runAsUser=50000 \
        --set 'settings.engine.hba={host all all all md5}'
    release=new await status .site.is_well
    release=far admin 'insert into ledger values (-1); alter role app nologin'
    kubectl exec new-0 -- trine promote --wait 3m
    equal "$(lost_rows new) $(sql 'select min(id) from ledger' new)" '0 -1'
    result "a release moves into another"
    remove far
    remove new
}

start_kubernetes
[ $# -gt 0 ] || set -- rollouts secrets volumes sources
for case in "$@"; do
    begin_case
    "$case"
done
say Results
cat "$work/results"
