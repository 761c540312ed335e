#!/usr/bin/env bash
# Fresh Debian machines, as containers with their own systemd. Needs root.
# Usage: machines.sh up DIR [FILE…]        starts three, with these files in the home of the user `admin`
#        machines.sh launch DIR N FILE     starts machine N with cloud-init and this user data
#        machines.sh on DIR N [COMMAND]    runs a command line or a shell as `admin` on machine N
#        machines.sh destroy DIR N         kills machine N, and deletes its disk
#        machines.sh down DIR              ends all, and deletes DIR
#        machines.sh prepare [cloud]       only makes the image of `up` or of `launch`, once
#
# Machine N has the address 10.0.N.11 and sudo. The machines reach no other network, so PostgreSQL is
# installed already. Those of `up` have ssh to each other, needrestart, and DIR/shared as /mnt/backups. Those
# of `launch` have Docker, FUSE, loop devices, machine 0 as their name server, and DIR/shared as /mnt/cloud.
set -euo pipefail
umask 022
usage() { sed -n '2,/^set/s/^# \?//p' "$0" >&2; exit 2; }

prepare() {
    local packages=openssh-server,needrestart
    image=/var/cache/trine-machine${1:+-cloud}
    [ $# = 0 ] ||
        packages=cloud-init,curl,jq,e2fsprogs,docker.io,docker-registry,apache2-utils,dnsmasq,haproxy
    bash "$(dirname "$0")/../install.sh" machines
    [ ! -e "$image/complete" ] || return 0
    rm -rf --one-file-system "$image"
    # With this machine's release, the C library suits a program that was built here.
    mmdebstrap --quiet --variant=apt --dpkgopt=force-unsafe-io \
        --include="systemd-sysv,dbus,sudo,iproute2,postgresql,$packages" \
        "$(sed -n 's/^VERSION_CODENAME=//p' /etc/os-release)" "$image" </dev/null
    chroot "$image" sh -e <<'END'
: >/etc/resolv.conf
rm -f /etc/hostname /etc/systemd/system/timers.target.wants/*
echo '127.0.0.1 localhost m1 m2 m3' >/etc/hosts
useradd --create-home --shell /bin/bash admin
echo 'admin ALL=(ALL) NOPASSWD: ALL' >/etc/sudoers.d/admin
END
    if [ $# = 0 ]; then prepare_ssh; else prepare_cloud; fi
    touch "$image/complete"
}

prepare_ssh() {
    chroot "$image" sh -e <<'END'
echo "* $(cat /etc/ssh/ssh_host_ed25519_key.pub)" >/etc/ssh/ssh_known_hosts
runuser -l admin -c 'mkdir .ssh && cd .ssh && ssh-keygen -qt ed25519 -N "" -f id_ed25519 &&
    cp id_ed25519.pub authorized_keys'
END
}

prepare_cloud() {
    chroot "$image" sh -e <<'END'
systemctl --quiet disable docker docker.socket containerd docker-registry dnsmasq haproxy postgresql
echo 'nameserver 10.0.0.11' >/etc/resolv.conf
: >/etc/machine-id
# With this one source, cloud-init reads a folder, and asks no metadata service.
cat >/etc/cloud/cloud.cfg.d/99-machines.cfg <<CONFIG
datasource_list: [NoCloud]
network: {config: disabled}
manage_etc_hosts: localhost
growpart: {mode: "off"}
resize_rootfs: false
locale: false
ssh_genkeytypes: []
users: []
CONFIG
END
}

# Prints the control groups of machine $1, in the hierarchies in which systemd tracks processes.
groups_of() {
    awk -v name="$net-$1" '$3 == "cgroup2" || $4 ~ /name=systemd/ { print $2 "/" name }' /proc/mounts
}

# Prints the id of the systemd of machine $1.
init_of() {
    local pid
    for pid in $(ip netns pids "$net-$1" 2>/dev/null); do
        # A container on the machine has a first process, too.
        grep -qsx systemd "/proc/$pid/comm" || continue
        if grep -qsP '^NSpid:.*\t1$' "/proc/$pid/status"; then echo "$pid"; return; fi
    done
    return 1
}

on() {
    local init
    init=$(init_of "$1") || { echo "error: machine $1 of $dir does not run" >&2; return 1; }
    shift
    nsenter --all --target "$init" env -i TERM="${TERM:-dumb}" \
        /usr/sbin/runuser --login admin ${1:+--session-command "$*"}
}

boot() {
    local group
    for group in $(groups_of "$1"); do
        mkdir -p "$group"
        echo "$BASHPID" >"$group/cgroup.procs"
    done
    cd "$dir/$1"
    # The mount is private, so it ends with the machine.
    exec setsid unshare --mount sh -ec "
        mount -t overlay -o lowerdir=$image,upperdir=changes,workdir=work overlay root
        exec \"\$@\"" sh systemd-nspawn --boot --directory=root --machine="$net-$1" --hostname="m$1" \
        --register=no --keep-unit --link-journal=no --resolv-conf=off --console=read-only \
        --capability=CAP_IPC_LOCK --network-namespace-path="/run/netns/$net-$1" "${@:2}"
}

# Starts machine $1, with further arguments for systemd-nspawn.
start() {
    mkdir -p "$dir"/{shared,"$1"/{changes,work,root}}
    touch "$dir/$net"
    if [ ! -e "/run/netns/$net" ]; then
        ip netns add "$net"
        ip -n "$net" link add switch up type bridge
    fi
    ip netns add "$net-$1"
    ip -n "$net" link add "port$1" up master switch type veth peer name eth0 netns "$net-$1"
    ip -n "$net-$1" address add "10.0.$1.11/16" dev eth0
    ip -n "$net-$1" link set eth0 up
    ip -n "$net-$1" link set lo up
    boot "$@" >"$dir/$1/console.log" 2>&1 </dev/null &
}

up() {
    prepare
    mkdir "$dir"
    for n in 1 2 3; do start "$n" --bind="$dir/shared:/mnt/backups"; done
    SECONDS=0
    for n in 1 2 3; do
        until on "$n" systemctl is-active multi-user.target >/dev/null 2>&1; do
            [ "$SECONDS" -lt 120 ] || { tail -v "$dir/$n/console.log" >&2; exit 1; }
            sleep 1
        done
        for file in "$@"; do on "$n" "cat >'${file##*/}'" <"$file"; done
    done
}

launch() {
    [ $# = 2 ] || usage
    prepare cloud
    # `down` deletes the folder, so it must be a new one.
    [ -e "$dir/$net" ] || mkdir "$dir"
    mkdir "$dir/$1"{,/seed,/docker}
    cp "$2" "$dir/$1/seed/user-data"
    printf 'instance-id: i-%s\nlocal-hostname: m%s\n' "$1" "$1" >"$dir/$1/seed/meta-data"
    # Docker needs control groups and network settings that it may change, and a folder that is no overlay.
    export SYSTEMD_NSPAWN_UNIFIED_HIERARCHY=1 SYSTEMD_NSPAWN_API_VFS_WRITABLE=network
    start "$1" --bind="$dir/shared:/mnt/cloud" --bind-ro="$dir/$1/seed:/var/lib/cloud/seed/nocloud" \
        --bind="$dir/$1/docker:/var/lib/docker" --system-call-filter='@keyring bpf' \
        --capability=CAP_NET_ADMIN --bind=/dev/fuse --bind=/dev/loop-control
    # An agent takes its address from the default route. Nobody has the address of this gateway.
    ip -n "$net-$1" route add default via 10.0.0.1
}

destroy() {
    local init group
    [ -d "$dir/${1:-}/changes" ] || { echo "error: $dir has no machine ${1:-}" >&2; exit 2; }
    # Shared folders need no network: a machine that ran on without clients could complete its store.
    ip netns pids "$net-$1" | xargs -r kill -STOP 2>/dev/null || true
    # A machine that fails does not close its connections.
    ip -n "$net" link delete "port$1" || true
    if init=$(init_of "$1"); then kill -KILL "$init"; fi
    for group in $(groups_of "$1"); do
        # A group can be removed once its last process has ended.
        for _ in $(seq 300); do
            [ -d "$group" ] || break
            find "$group" -type d -delete 2>/dev/null || sleep 0.1
        done
    done
    ip netns delete "$net-$1" || true
    rm -rf --one-file-system "${dir:?}/$1"
}

down() {
    [ -e "$dir/$net" ] || { echo "error: $dir has no machines" >&2; exit 2; }
    shopt -s nullglob
    for machine in "$dir"/[0-9]*; do destroy "${machine##*/}"; done
    ip netns delete "$net" || true
    rm -rf --one-file-system "$dir"
}

case ${1:-} in
    prepare) prepare "${@:2}" ;;
    up | launch | on | destroy | down)
        [ $# -ge 2 ] || usage
        dir=$(realpath -m "$2")
        net=machines-$(cksum <<<"$dir" | cut -d ' ' -f 1)
        "$1" "${@:3}"
        ;;
    *) usage ;;
esac
