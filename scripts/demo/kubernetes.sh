#!/usr/bin/env bash
# Installs the chart, and then ends pods and volumes and upgrades the release while clients write. Prints
# their pauses, and fails if a row is lost. Removes everything at the end.
#
#   ENGINE     postgres (default) or mariadb
#   TRINE_BIN  the program to pack (default: a new release build)
#   ARCHIVE    an image of `make package`, instead of a new one
#   CONTEXT    a cluster of kubectl, instead of a kubelet in namespaces. It gets the namespace trine-demo, and
#              needs the image IMAGE (NAME:TAG), and volumes that three pods can share
set -Eeuo pipefail
cd "$(dirname "$0")/../.."
# shellcheck source=scripts/demo/kubernetes/common.sh
. scripts/demo/kubernetes/common.sh

throttled() {
    kubectl exec "$(status .primary)" -- sh -c 'cd /sys/fs/cgroup; cat cpu.stat */cpu.stat || true' \
        2>/dev/null | awk '$1 == "nr_throttled" { n += $2 } END { print n + 0 }'
}

overload() {
    local before
    before=$(throttled)
    kubectl exec client -- bash /scripts/client.sh load 30
    (($(throttled) > before + 100)) || die "the load has not reached the limit"
}

start_kubernetes
say "helm install"
began=$SECONDS
helm install db $chart "${values[@]}" --wait
result "ready $((SECONDS - began)) s after the install"
await is_healthy
kubectl exec db-0 -- trine status
start_clients

step "the primary's pod is killed" '[1-9]' kill_primary
step "the primary's pod is deleted" 0 kubectl delete pod "$(status .primary)"
step "the first pod loses its volume" 0 lose_volumes db-0
step "an upgrade adds a store, a setting and a CPU limit" 0 upgrade --set resources.limits.cpu=400m \
    --set store.url=file:///mnt/store,store.claim=store,settings.engine.parameters.max_connections=222
[ "$engine" = postgres ] && query='show max_connections' || query='select @@max_connections'
[ "$(sql "$query")" = 222 ] || die "the database lacks the setting"
step "the primary is at its CPU limit" 0 overload

reinstall() {
    helm get values db -o yaml >"$work/values"
    # The default watcher of Helm 4.2 may give up at once, while the pods still terminate.
    helm uninstall db --wait=legacy --cascade foreground
    helm install db $chart -f "$work/values" --wait
}
step "the release is uninstalled and installed" '[0-9]' reinstall

say "All volumes are lost"
ledger >"$work/ledger"
kubectl exec db-0 -- trine backup
kubectl scale statefulset db --replicas 0
kubectl delete pvc data-db-{0,1,2}
kubectl scale statefulset db --replicas 3
await kubectl exec db-0 -- true
helm install new $chart "${values[@]}" --wait \
    --set store.claim=store,restore.from=file:///mnt/store,restore.keySecret=db-cluster
release=new await is_healthy
! is_ready 2>/dev/null || die "an empty cluster is ready"
lost=$(lost_rows new "$(kubectl get secret new-app -o 'jsonpath={.data.password}' | base64 -d)")
result "all volumes are lost: the empty pods wait, and a restore lacks $lost rows from before the last backup"
[ "$lost" = 0 ] || die "this must not happen"

say "Results for $engine"
cat "$work/results"
