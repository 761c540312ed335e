#!/usr/bin/env bash
# Runs a Kubernetes of one node in namespaces of its own, without a route out. Needs root and cgroup v1.
# Usage: kubernetes.sh up FOLDER IMAGE.oci.tar     an image of `make package`; it becomes localhost/own:own
#        kubernetes.sh run FOLDER COMMAND…         runs kubectl or helm there
#        kubernetes.sh load FOLDER IMAGE NAME      a further image, as localhost/NAME:own
#        kubernetes.sh enter FOLDER COMMAND…       runs a command as the kubelet's root
#        kubernetes.sh down FOLDER
#
# The kubelet tries to change settings of the kernel. Its root is an ordinary user here, so it can't.
set -euo pipefail
die() { echo "error: $*" >&2; exit 1; }
self=$(realpath "$0") work=$(realpath -m "$2") tools=/var/cache/trine-kubernetes owner=200000 node=10.244.0.1
export PATH=$tools/bin:$PATH:/usr/sbin KUBECONFIG=$work/kubeconfig

await() {
    local deadline=$((SECONDS + 120))
    until "$@" &>/dev/null; do
        ((SECONDS < deadline)) || die "waited in vain for \`$*\`: see the logs in $work"
        sleep 0.3
    done
}

up() {
    [ "$(stat -fc %T /sys/fs/cgroup)" = tmpfs ] || die "this needs cgroup v1: name a cluster with CONTEXT"
    bash "${self%/*}/../install.sh" kubernetes
    [ -x $tools/bin/kubelet ] ||
        micromamba create -qy -p $tools -c conda-forge kubernetes-{server,node,client}=1.34 coredns
    mkdir "$work" "$work"/{lib,log,cni,image} "$work"/volume-{own-{1..60},memory-{1..3}}
    cp "$self" "$work/self.sh"
    tar -C "$work/image" -xf "$1"
    chown -R $owner:$owner "$work"
    unshare --user sleep infinity &>/dev/null &
    local holder=$! controllers path group
    await sh -c "[ \"\$(readlink /proc/$holder/ns/user)\" != '$(readlink /proc/self/ns/user)' ]"
    echo "0 $owner 65536" | tee /proc/$holder/{uid,gid}_map >/dev/null
    (
        while IFS=: read -r _ controllers path; do
            [ -n "$controllers" ] || continue
            group=/sys/fs/cgroup/${controllers#name=}${path%/}/${work##*/}
            mkdir "$group"
            echo "$group" >>"$work/cgroups"
            [ "$controllers" != cpuset ] || cp "$group"/../cpuset.{cpus,mems} "$group"
            chown -R $owner:$owner "$group"
            echo $BASHPID >"$group/cgroup.procs"
        done <<<"$(cat /proc/self/cgroup)"
        cd "$work"
        exec nsenter --user --target $holder env -i PATH=/usr/bin \
            unshare --net --mount --pid --uts --ipc --cgroup --fork --kill-child --mount-proc \
            tini -- bash self.sh inside "$work"
    ) </dev/null &>"$work/start.log" &
    echo $! >"$work/pid"
    await test -e "$work/ready"
    kill $holder
}

isolate() {
    local controllers options
    for setting in vm/{overcommit_memory,panic_on_oom} kernel/{panic{,_on_oops},keys/root_max{keys,bytes}}; do
        [ ! -w "/proc/sys/$setting" ] || die "the kubelet could change $setting"
    done
    hostname kubelet
    mount -t tmpfs tmpfs /run
    mount -t sysfs sysfs /sys
    mount -t tmpfs tmpfs /sys/fs/cgroup
    while IFS=: read -r _ controllers _; do
        [ -n "$controllers" ] || continue
        options=${controllers/name=/none,name=}
        mkdir "/sys/fs/cgroup/${controllers#name=}"
        mount -t cgroup -o "$options" cgroup "/sys/fs/cgroup/${controllers#name=}"
    done </proc/self/cgroup
    echo 'nameserver 127.0.0.1' >resolv.conf
    mount --bind resolv.conf /etc/resolv.conf
    mount --bind lib /var/lib
    mount --bind log /var/log
    for volume in volume-memory-*; do mount -t tmpfs -o size=2g,mode=755 tmpfs "$volume"; done
    mount --make-rshared /
    ip link set lo up
    ip link add cni0 address 02:00:0a:f4:00:01 up type bridge
    ip address add $node/24 dev cni0
    ip route add 10.96.0.0/24 dev cni0
}

configure() {
    local token
    token=$(openssl rand -hex 16)
    openssl req -x509 -newkey rsa:2048 -nodes -keyout key -out cert -subj /CN=kubernetes \
        -addext "subjectAltName=IP:$node,IP:10.96.0.1"
    (umask 077 && echo "$token,admin,admin,system:masters" >tokens)
    kubectl config set-cluster own --server https://$node:6443 --certificate-authority "$work/cert"
    kubectl config set-credentials own --token "$token"
    kubectl config set-context own --cluster own --user own
    kubectl config use-context own
    # The sandbox is the same layer, with a command that only sleeps.
    umoci tag --image "image:$(umoci list --layout image)" own
    umoci config --image image:own --tag sandbox --clear=config.{cmd,volume} \
        --config.entrypoint={tini,--,sleep,infinity}
    cat >containerd.toml <<END
version = 2
[plugins."io.containerd.internal.v1.opt"]
path = "$work/opt"
[plugins."io.containerd.grpc.v1.cri"]
disable_apparmor = true
restrict_oom_score_adj = true
disable_hugetlb_controller = true
sandbox_image = "localhost/own:sandbox"
cni = {bin_dir = "/usr/lib/cni", conf_dir = "$work/cni"}
END
    cat >cni/10-own.conf <<END
{"cniVersion": "0.4.0", "name": "own", "type": "bridge", "bridge": "cni0", "isGateway": true,
 "hairpinMode": true, "ipam": {"type": "host-local", "subnet": "10.244.0.0/24",
 "routes": [{"dst": "10.96.0.0/24", "gw": "$node"}]}}
END
    cat >kubelet.yaml <<END
apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
featureGates: {KubeletInUserNamespace: true}
failSwapOn: false
volumePluginDir: $work/flex
resolvConf: ""
clusterDNS: [$node]
clusterDomain: cluster.local
imageGCHighThresholdPercent: 100
evictionHard: {memory.available: 10Mi}
authentication: {anonymous: {enabled: true}, webhook: {enabled: false}}
authorization: {mode: AlwaysAllow}
END
    printf '%s\n' '. {' "bind $node" 'cache 30' 'kubernetes cluster.local {' 'ttl 30' \
        "kubeconfig $KUBECONFIG own" '}' '}' >Corefile
}

add_volumes() {
    echo '{apiVersion: storage.k8s.io/v1, kind: StorageClass, provisioner: kubernetes.io/no-provisioner,
        allowVolumeExpansion: true,
        metadata: {name: own, annotations: {storageclass.kubernetes.io/is-default-class: "true"}}}'
    for volume in volume-*; do
        echo "---
{apiVersion: v1, kind: PersistentVolume, metadata: {name: $volume}, spec: {
 storageClassName: $(cut -d - -f 2 <<<"$volume"),
 capacity: {storage: 20Gi}, accessModes: [ReadWriteOnce, ReadWriteMany], local: {path: $work/$volume},
 nodeAffinity: {required: {nodeSelectorTerms: [
  {matchExpressions: [{key: kubernetes.io/os, operator: Exists}]}]}}}}"
    done
}

inside() {
    export HOME=$work
    isolate
    configure
    start() { "$@" &>"log/$1.log" & }
    start containerd --config containerd.toml
    start etcd --data-dir etcd
    start kube-apiserver --etcd-servers http://127.0.0.1:2379 --{advertise,bind}-address=$node \
        --tls-cert-file cert --{tls-private,service-account,service-account-signing}-key-file=key \
        --token-auth-file tokens --authorization-mode RBAC --service-account-issuer own \
        --service-cluster-ip-range 10.96.0.0/24 --kubelet-preferred-address-types InternalIP
    await ctr version
    tar -C image -c . | ctr -n k8s.io images import --base-name localhost/own -
    await kubectl get --raw /readyz
    local common=(--kubeconfig "$KUBECONFIG" --leader-elect=false --secure-port 0)
    start kube-controller-manager "${common[@]}" --root-ca-file cert --service-account-private-key-file key \
        --flex-volume-plugin-dir flex
    start kube-scheduler "${common[@]}"
    start kubelet --config kubelet.yaml --kubeconfig "$KUBECONFIG" --node-ip $node
    start kube-proxy --kubeconfig "$KUBECONFIG" --feature-gates KubeletInUserNamespace=true --masquerade-all \
        --conntrack-{max-per-core,tcp-timeout-established,tcp-timeout-close-wait}=0
    start coredns -conf Corefile
    add_volumes | kubectl create -f -
    await kubectl wait --for condition=Ready node/kubelet
    touch ready
    wait
}

enter() { nsenter --user --mount --net --pid --target "$(pgrep -P "$(<"$work/pid")")" "$@"; }

load() {
    mkdir "$work/image-$2"
    cd "$work/image-$2"
    tar -xf -
    umoci tag --image ".:$(umoci list --layout .)" own
    tar -c . | enter ctr -n k8s.io images import --base-name "localhost/$2" -
    rm -r "$PWD"
} <"$1"

down() {
    [ -e "$work/self.sh" ] || return 0
    # The end of this process ends its namespace, with all processes and mounts.
    kill -KILL "$(<"$work/pid")" || true
    while read -r group; do
        await find "$group" -depth -type d -exec rmdir {} +
    done <"$work/cgroups"
    rm -rf "$work"
}

case $1 in
    up) up "$3" ;;
    inside) inside ;;
    run) exec nsenter --net --target "$(<"$work/pid")" env no_proxy=$node NO_PROXY=$node "${@:3}" ;;
    load) load "$3" "$4" ;;
    enter) enter "${@:3}" ;;
    down) down ;;
    *) die "see the first lines of $0" ;;
esac
