#!/usr/bin/env bash
# Three fresh Debian machines for docs/three-machines.md, as containers with their own systemd. Needs root.
# Usage: machines.sh up DIR [FILE…]        starts them, with these files in the home of the user `admin`
#        machines.sh on DIR N [COMMAND]    runs a command line or a shell as `admin` on machine 1, 2 or 3
#        machines.sh down DIR              ends them, and deletes DIR
#        machines.sh prepare               only makes their image, once
#
# Machine N has the address 10.0.N.11, sudo, ssh to the others, needrestart, and the shared folder
# /mnt/backups. They reach no other network, so PostgreSQL is installed already.
set -euo pipefail
umask 022
image=/var/cache/trine-machine
usage() { sed -n '2,/^set/s/^# \?//p' "$0" >&2; exit 2; }

prepare() {
    bash "$(dirname "$0")/install.sh" machines
    [ ! -e "$image/complete" ] || return 0
    rm -rf --one-file-system "$image"
    # With this machine's release, the C library suits a program that was built here.
    mmdebstrap --quiet --variant=apt --dpkgopt=force-unsafe-io \
        --include=systemd-sysv,dbus,sudo,openssh-server,needrestart,iproute2,postgresql \
        "$(sed -n 's/^VERSION_CODENAME=//p' /etc/os-release)" "$image" </dev/null
    chroot "$image" sh -e <<'END'
: >/etc/resolv.conf
rm -f /etc/hostname /etc/systemd/system/timers.target.wants/*
echo '127.0.0.1 localhost m1 m2 m3' >/etc/hosts
useradd --create-home --shell /bin/bash admin
echo 'admin ALL=(ALL) NOPASSWD: ALL' >/etc/sudoers.d/admin
echo "* $(cat /etc/ssh/ssh_host_ed25519_key.pub)" >/etc/ssh/ssh_known_hosts
runuser -l admin -c 'mkdir .ssh && cd .ssh && ssh-keygen -qt ed25519 -N "" -f id_ed25519 &&
    cp id_ed25519.pub authorized_keys'
touch /complete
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
        --capability=CAP_IPC_LOCK --network-namespace-path="/run/netns/$net-$1" \
        --bind="$dir/backups:/mnt/backups"
}

up() {
    prepare
    mkdir "$dir"
    mkdir -p "$dir"/{backups,{1,2,3}/{changes,work,root}}
    ip netns add "$net"
    ip -n "$net" link add switch up type bridge
    for n in 1 2 3; do
        ip netns add "$net-$n"
        ip -n "$net" link add "port$n" up master switch type veth peer name eth0 netns "$net-$n"
        ip -n "$net-$n" address add "10.0.$n.11/16" dev eth0
        ip -n "$net-$n" link set eth0 up
        ip -n "$net-$n" link set lo up
        boot "$n" >"$dir/$n/console.log" 2>&1 </dev/null &
    done
    SECONDS=0
    for n in 1 2 3; do
        until on "$n" systemctl is-active multi-user.target >/dev/null 2>&1; do
            [ "$SECONDS" -lt 120 ] || { tail -v "$dir/$n/console.log" >&2; exit 1; }
            sleep 1
        done
        for file in "$@"; do on "$n" "cat >'${file##*/}'" <"$file"; done
    done
}

down() {
    [ -d "$dir/3/changes" ] || { echo "error: $dir has no machines" >&2; exit 2; }
    for n in 1 2 3; do
        if init=$(init_of "$n"); then kill -KILL "$init"; fi
        for group in $(groups_of "$n"); do
            # A group can be removed once its last process has ended.
            for _ in $(seq 300); do
                [ -d "$group" ] || break
                find "$group" -type d -delete 2>/dev/null || sleep 0.1
            done
        done
        ip netns delete "$net-$n" || true
    done
    ip netns delete "$net" || true
    rm -rf --one-file-system "$dir"
}

case ${1:-} in
    prepare) prepare ;;
    up | on | down)
        [ $# -ge 2 ] || usage
        dir=$(realpath -m "$2")
        net=machines-$(cksum <<<"$dir" | cut -d ' ' -f 1)
        "$1" "${@:3}"
        ;;
    *) usage ;;
esac
