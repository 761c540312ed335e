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
cd "$(dirname "$0")/.."
engine=${ENGINE:-postgres} work=$(mktemp -d) own=/var/tmp/trine-kubernetes-$$ chart=deploy/helm/trine
say() { printf '\n==> [%s s] %s\n' "$SECONDS" "$*"; }
die() { echo "error: $*" >&2; exit 1; }
result() { echo "$*" | tee -a "$work/results"; }
helm_program=$(bash scripts/conda-tool.sh helm 4 kubernetes-helm) through=() has_namespace=''
helm() { "${through[@]}" "$helm_program" --kube-context "${CONTEXT:-own}" -n trine-demo "$@"; }
kubectl() { "${through[@]}" env kubectl --context "${CONTEXT:-own}" -n trine-demo "$@"; }

clean_up() {
    if [ $? != 0 ] && [ -n "$has_namespace" ]; then
        kubectl get pods -o wide || true
        kubectl logs client --tail 5 || true
        kubectl logs -l app.kubernetes.io/name=trine --all-containers --prefix --tail 12 || true
    fi
    if [ -z "${CONTEXT:-}" ]; then
        bash scripts/kubernetes.sh down $own
    elif [ -n "$has_namespace" ]; then
        kubectl delete namespace trine-demo
    fi
    rm -rf "$work"
}
trap clean_up EXIT

await() {
    local deadline=$((SECONDS + 240)) said
    until said=$("$@" 2>&1); do
        ((SECONDS < deadline)) || die "waited in vain for \`$*\`: $said"
        sleep 1
    done
}

status() { kubectl exec "${release:-db}-0" -- trine status --json | jq -er "$1"; }
is_ready() { kubectl wait --for condition=Ready --timeout 0 pod/"${release:-db}"-{0,1,2}; }
is_healthy() { is_ready && status '.health == "healthy"'; }
failovers() {
    kubectl exec db-0 -- trine events --json --after 0 | grep -o 'epoch [0-9]* begins: [^"]*' |
        tee "$work/epochs" | grep -cv 'has stepped down'
}
sql() { kubectl exec client -- bash /scripts/client.sh sql "$@"; }
ledger() { kubectl exec client -- cat /tmp/ledger; }
all_write() { ledger | awk -v since="$1" '$1 > since && !seen[$2]++ { n++ } END { exit n < 2 }'; }
now_ms() { kubectl exec client -- date +%s%3N; }

# Usage: lost_rows [HOST [PASSWORD]]
lost_rows() {
    sql 'select id from ledger' "$@" |
        awk 'NF == 1 { found[$1]; next } !($3 in found)' - "$work/ledger" | wc -l
}

# Usage: step TITLE FAILOVERS COMMAND…     FAILOVERS is a pattern for their number
step() {
    say "$1"
    local began before lost pause
    began=$(now_ms) before=$(failovers)
    "${@:3}"
    await is_healthy
    await all_write "$(now_ms)"
    ledger >"$work/ledger"
    lost=$(lost_rows) before=$(($(failovers) - before))
    pause=$(awk -v since="$began" '$1 > since && $1 - last[$2] > max { max = $1 - last[$2] } { last[$2] = $1 }
        END { printf "%.1f", max / 1000 }' "$work/ledger")
    result "$1: longest pause $pause s, $before failovers, $lost of $(wc -l <"$work/ledger") rows lost"
    [[ $lost = 0 && $before =~ ^$2$ ]] || die "this must not happen: $(<"$work/epochs")"
}

kill_primary() {
    local epoch
    epoch=$(status .epoch)
    kubectl exec "$(status .primary)" -- bash -c 'kill -KILL -1' || true
    await status ".epoch > $epoch"
}

lose_volumes() {
    kubectl delete pvc --wait=false "${@/#/data-}"
    kubectl delete pod "$@"
}

upgrade() {
    helm upgrade db $chart --reuse-values --wait --timeout 10m "$@"
    kubectl rollout status statefulset/db
}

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

if [ -z "${CONTEXT:-}" ]; then
    say "An image, and a Kubernetes of one node"
    [ -n "${ARCHIVE:-}" ] || DIST=$work ENGINE=$engine bash scripts/package.sh oci
    bash scripts/kubernetes.sh up $own "${ARCHIVE:-$(echo "$work"/*.oci.tar)}"
    IMAGE=localhost/own:own
    through=(bash scripts/kubernetes.sh run "$own")
fi
values=(--set "engine=$engine,image.repository=${IMAGE%:*},image.tag=${IMAGE##*:}")
kubectl create namespace trine-demo
has_namespace=1
kubectl label namespace trine-demo pod-security.kubernetes.io/enforce=restricted

say "helm install"
began=$SECONDS
helm install db $chart "${values[@]}" --wait
result "ready $((SECONDS - began)) s after the install"
await is_healthy
kubectl exec db-0 -- trine status
kubectl create configmap scripts --from-file scripts/demo-kubernetes/client.sh
sed "s|IMAGE|$IMAGE|" scripts/demo-kubernetes/client.yaml | kubectl create -f -
await all_write 0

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
    helm uninstall db --wait --cascade foreground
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
