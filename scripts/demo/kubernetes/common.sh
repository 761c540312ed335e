# shellcheck shell=bash disable=SC2034,SC2119,SC2120
# The Kubernetes, the clients and the checks of demo/kubernetes.sh and test/chart.sh.
engine=${ENGINE:-postgres} work=$(mktemp -d) own=/var/tmp/trine-kubernetes-$$ chart=deploy/helm/trine
say() { printf '\n==> [%s s] %s\n' "$SECONDS" "$*"; }
die() { echo "error: $*" >&2; exit 1; }
result() { echo "$*" | tee -a "$work/results"; }
helm_program=$(bash scripts/install.sh helm) through=() has_namespace=''
helm() { "${through[@]}" "$helm_program" --kube-context "${CONTEXT:-own}" -n trine-demo "$@"; }
kubectl() { "${through[@]}" env kubectl --context "${CONTEXT:-own}" -n trine-demo "$@"; }

clean_up() {
    if [ $? != 0 ] && [ -n "$has_namespace" ]; then
        kubectl get pods -o wide || true
        kubectl logs client --tail 5 || true
        kubectl logs -l app.kubernetes.io/name --all-containers --prefix --tail 12 || true
    fi
    if [ -z "${CONTEXT:-}" ]; then
        bash scripts/hosts/kubernetes.sh down $own
    elif [ -n "$has_namespace" ]; then
        kubectl delete namespace trine-demo
    fi
    rm -rf "$work"
}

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
        tee "$work/epochs" | awk '!/has stepped down|: switchover$/ { n++ } END { print n + 0 }'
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
}

start_kubernetes() {
    trap clean_up EXIT
    if [ -z "${CONTEXT:-}" ]; then
        say "An image, and a Kubernetes of one node"
        [ -n "${ARCHIVE:-}" ] || DIST=$work ENGINE=$engine bash scripts/build/package.sh oci
        bash scripts/hosts/kubernetes.sh up $own "${ARCHIVE:-$(echo "$work"/*.oci.tar)}"
        IMAGE=localhost/own:own
        through=(bash scripts/hosts/kubernetes.sh run "$own")
    fi
    values=(--set "engine=$engine,spread=preferred,image.repository=${IMAGE%:*},image.tag=${IMAGE##*:}")
    kubectl create namespace trine-demo
    has_namespace=1
    kubectl label namespace trine-demo pod-security.kubernetes.io/enforce=restricted
    kubectl create configmap scripts --from-file scripts/demo/kubernetes/client.sh
}

start_clients() {
    sed "s|IMAGE|$IMAGE|" scripts/demo/kubernetes/client.yaml | kubectl apply -f -
    await all_write 0
}
