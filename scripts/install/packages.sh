#!/usr/bin/env bash
# Names the missing programs, and installs them from the distribution's packages.
# install.sh calls this script with the names of the groups.
#
# `tests` is what the gate needs, and `ci` is what the slow tests need. No service is started.
# `mysql` is only the C compiler here, because MySQL itself gets a folder of its own.
set -euo pipefail

say() { printf '==> %s\n' "$*"; }
die() { printf 'error: %s\n' "$*" >&2; exit 1; }
have() { command -v "$1" >/dev/null 2>&1 || [ -x "/usr/sbin/$1" ] || [ -x "/sbin/$1" ]; }

# Looks for one of PostgreSQL's server programs. Distributions use different folders.
have_postgres() {
    local dir
    for dir in /usr/lib/postgresql/*/bin /usr/pgsql-*/bin /usr/libexec/postgresql*/ ${PATH//:/ }; do
        [ -x "$dir/$1" ] && return 0
    done
    return 1
}

if have apt-get; then manager=apt
elif have dnf; then manager=dnf
elif have apk; then manager=apk
elif have pacman; then manager=pacman
else manager=none
fi

# Prints the names of the packages for the machine's package manager.
package() {
    local apt dnf apk pacman
    case "$1" in
        postgres)
            apt=postgresql dnf="postgresql-server postgresql-contrib"
            apk="postgresql postgresql-contrib postgresql-client" pacman=postgresql ;;
        ip)        apt=iproute2   dnf=iproute      apk=iproute2   pacman=iproute2 ;;
        iptables)  apt=iptables   dnf=iptables-nft apk=iptables   pacman=iptables ;;
        util)      apt=util-linux dnf=util-linux   apk=util-linux pacman=util-linux ;;
        ext4)      apt=e2fsprogs  dnf=e2fsprogs    apk=e2fsprogs  pacman=e2fsprogs ;;
        redis)     apt=redis-server dnf=redis      apk=redis      pacman=redis ;;
        mariadb)
            apt="mariadb-server mariadb-client mariadb-backup" dnf="mariadb-server mariadb mariadb-backup"
            apk="mariadb mariadb-client mariadb-backup" pacman=mariadb ;;
        fuse)      apt=fuse3      dnf=fuse3        apk=fuse3      pacman=fuse3 ;;
        sqlite)    apt=sqlite3    dnf=sqlite       apk=sqlite     pacman=sqlite ;;
        python)    apt=python3    dnf=python3      apk=python3    pacman=python ;;
        docker)    apt=docker.io  dnf=moby-engine  apk=docker     pacman=docker ;;
        # Only Debian's packages: other distributions use other names for programs and folders.
        firebird)  apt="firebird3.0-server firebird3.0-utils" dnf= apk= pacman= ;;
        faketime)  apt=libfaketime dnf= apk= pacman= ;;
        jdbc)
            apt="default-jdk-headless libpostgresql-jdbc-java libmariadb-java libhikaricp-java libslf4j-java"
            dnf='' apk='' pacman='' ;;
        php)       apt="php-cli php-pgsql php-mysql" dnf='' apk='' pacman='' ;;
        pgbouncer) apt=pgbouncer  dnf=pgbouncer    apk=pgbouncer  pacman=pgbouncer ;;
        curl)      apt=curl       dnf=curl         apk=curl       pacman=curl ;;
        socat)     apt=socat      dnf=socat        apk=socat      pacman=socat ;;
        openssl)   apt=openssl    dnf=openssl      apk=openssl    pacman=openssl ;;
        pgbackrest) apt=pgbackrest dnf=pgbackrest  apk=pgbackrest pacman= ;;
        etcd)      apt=etcd-server dnf=etcd        apk=etcd       pacman=etcd ;;
        sysbench)  apt=sysbench   dnf=sysbench     apk=sysbench   pacman=sysbench ;;
        haproxy)   apt=haproxy    dnf=haproxy      apk=haproxy    pacman=haproxy ;;
        prometheus)
            apt=prometheus dnf=golang-github-prometheus apk=prometheus pacman=prometheus ;;
        bind)
            apt="bind9 bind9-dnsutils" dnf="bind bind-utils" apk="bind bind-tools" pacman=bind ;;
        unbound)   apt=unbound    dnf=unbound      apk=unbound    pacman=unbound ;;
        # The package without a service.
        dnsmasq)   apt=dnsmasq-base dnf=dnsmasq    apk=dnsmasq    pacman=dnsmasq ;;
        musl)      apt=musl-tools dnf=musl-gcc     apk=musl-dev   pacman=musl ;;
        java)
            apt=default-jre-headless dnf=java-latest-openjdk-headless
            apk=openjdk17-jre-headless pacman=jre-openjdk-headless ;;
        chromium)  apt=chromium   dnf=chromium     apk=chromium   pacman=chromium ;;
        shellcheck) apt=shellcheck dnf=ShellCheck  apk=shellcheck pacman=shellcheck ;;
        dpkg-shlibdeps) apt=dpkg-dev dnf=dpkg-dev  apk=dpkg-dev   pacman=dpkg ;;
        rpmbuild)  apt=rpm        dnf=rpm-build    apk=rpm        pacman=rpm-tools ;;
        systemd-nspawn) apt=systemd-container dnf=systemd-container apk='' pacman=systemd ;;
        cni)       apt=containernetworking-plugins dnf='' apk='' pacman='' ;;
        containerd|runc|tini) apt=$1 dnf=$1        apk=$1         pacman=$1 ;;
        mmdebstrap|umoci|jq) apt=$1 dnf=$1         apk=$1         pacman=$1 ;;
        cc)        apt=gcc        dnf=gcc          apk="gcc musl-dev" pacman=gcc ;;
        c++)       apt=g++        dnf=gcc-c++      apk=g++        pacman=gcc ;;
        *) die "no package is known for $1" ;;
    esac
    case "$manager" in
        apt) echo "$apt" ;;
        dnf) echo "$dnf" ;;
        apk) echo "$apk" ;;
        pacman) echo "$pacman" ;;
        none) echo "$1" ;;
    esac
}

missing=()
postgres=
need() { missing+=("$(package "$1")"); }
# The distributions' Node.js is too old.
check_node() {
    have npm && node -e 'process.exit(parseInt(process.versions.node) >= 26 ? 0 : 1)' ||
        die "Node.js 26 or later is missing: see https://nodejs.org/en/download"
}
need_programs() { for program in "$@"; do have "$program" || need "$program"; done; }
for what in "$@"; do
    have cc || need cc
    case "$what" in
        deb) need_programs dpkg-shlibdeps; continue ;;
        rpm) need_programs rpmbuild; continue ;;
        oci) need_programs dpkg-shlibdeps mmdebstrap umoci jq; continue ;;
        machines) need_programs mmdebstrap systemd-nspawn ip; continue ;;
        jq) need_programs jq; continue ;;
        python) have python3 || need python; continue ;;
        kubernetes)
            need_programs containerd runc tini etcd ip iptables openssl umoci jq
            [ -x /usr/lib/cni/bridge ] || need cni
            continue ;;
    esac
    if [ "$what" = fuzz ]; then
        # libFuzzer is compiled from its sources.
        have c++ || need c++
        continue
    fi
    if [ "$what" = console ] || [ "$what" = lint ]; then
        check_node
        [ "$what" != console ] || have chromium || need chromium
        [ "$what" != lint ] || have shellcheck || need shellcheck
        continue
    fi
    case "$what" in mariadb|tests|ci|bench)
        for program in mariadbd mariadb mariadb-install-db mariadb-binlog mariadb-backup mbstream; do
            have "$program" || { need mariadb; break; }
        done ;;
    esac
    if [ "$what" != redis ] && [ "$what" != mariadb ] && [ "$what" != mysql ]; then
        postgres=1
        for program in postgres initdb pg_basebackup pg_rewind psql; do
            have_postgres "$program" || { need postgres; break; }
        done
    fi
    case "$what" in
        postgres|mariadb|mysql) ;;
        redis|tests|ci|bench)
            have redis-server || need redis
            # Users other than root need fusermount3 to mount a volume.
            [ "$(id -u)" -eq 0 ] || have fusermount3 || need fuse
            ;;&
        redis) ;;
        tests|ci|bench)
            have ip || need ip
            have iptables || need iptables
            if ! have nsenter || ! have setpriv || ! have unshare || ! have fsfreeze; then need util; fi
            have mkfs.ext4 || need ext4
            if [ "$what" != bench ]; then
                have sqlite3 || need sqlite
                have jq || need jq
                have python3 || need python
            fi
            if [ "$what" = ci ]; then
                have fusermount3 || need fuse
                check_node
                if ! have named || ! have dig; then need bind; fi
                have unbound || need unbound
                if ! have prometheus || ! have promtool; then need prometheus; fi
                have dnsmasq || need dnsmasq
                have musl-gcc || need musl
                have keytool || need java
                have pgbouncer || need pgbouncer
                have openssl || need openssl
                have etcd || need etcd
                if [ "$manager" = apt ]; then
                    if ! have firebird || ! have isql-fb || ! have gfix; then need firebird; fi
                    compgen -G '/usr/lib/*/faketime/libfaketimeMT.so.1' >/dev/null || need faketime
                    have javac || need jdbc
                    [ "$(php -m 2>/dev/null | grep -c '^pdo_\(pgsql\|mysql\)')" = 2 ] || need php
                    ls /usr/share/java/{postgresql,mariadb-java-client,HikariCP}.jar &>/dev/null || need jdbc
                fi
            fi
            # If no Docker daemon runs, the tests start one. Only root can do this.
            if [ "$what" = ci ] && [ "$(id -u)" -eq 0 ]; then
                if ! have dockerd || ! have docker; then need docker; fi
                have socat || need socat
            fi
            have haproxy || need haproxy
            [ "$what" != bench ] || have pgbackrest || need pgbackrest
            [ "$what" != bench ] || have sysbench || need sysbench
            [ "$what" != bench ] || have etcd || need etcd
            [ "$what" != bench ] || have curl || need curl
            ;;
    esac
done
if [ ${#missing[@]} -eq 0 ]; then exit 0; fi
mapfile -t packages < <(printf '%s\n' "${missing[@]}" | tr ' ' '\n' | sort -u)

have cargo || die "Rust is missing: see https://rustup.rs"
[ "$manager" != none ] || die "no known package manager was found; install these yourself: ${packages[*]}"
if [ "$(id -u)" -eq 0 ]; then as_root=()
elif have sudo; then as_root=(sudo)
else die "not root, and no sudo: install these yourself: ${packages[*]}"
fi
say "This installs from the distribution, with $manager: ${packages[*]}"

apt() {
    # Another apt may be running on a machine that has just been started. apt waits for dpkg's lock, not for
    # its own.
    local log tries
    local command=(env DEBIAN_FRONTEND=noninteractive apt-get -q -y -o DPkg::Lock::Timeout=300 "$@")
    log=$(mktemp)
    for tries in $(seq 60); do
        if "${as_root[@]}" "${command[@]}" 2>&1 | tee "$log"; then
            rm -f "$log"
            return 0
        fi
        grep -q 'Could not get lock\|Unable to acquire\|Unable to lock' "$log" || break
        say "waiting for another apt to finish ($tries)"
        sleep 5
    done
    rm -f "$log"
    die "apt-get $* failed: install these yourself: ${packages[*]}"
}

case "$manager" in
    apt)
        apt update
        # Packages ask this program before they start a service, with every init system.
        policy=/usr/sbin/policy-rc.d
        if [ ! -e "$policy" ]; then
            trap '"${as_root[@]}" rm -f "$policy"' EXIT
            printf '#!/bin/sh
exit 101
' | "${as_root[@]}" install -m 755 /dev/stdin "$policy"
        fi
        # Some releases do not have this Firebird. Its tests then fail, and the others can run.
        if ! apt-cache show firebird3.0-server >/dev/null 2>&1; then
            for i in "${!packages[@]}"; do
                case "${packages[i]}" in firebird*) unset "packages[i]" ;; esac
            done
        fi
        config=/etc/postgresql-common/createcluster.conf
        changed=
        if printf '%s\n' "${packages[@]}" | grep -qx postgresql; then
            # Without this setting, Debian would create and start a database on port 5432.
            apt install --no-install-recommends postgresql-common
            if [ -f "$config" ] && ! grep -q '^create_main_cluster *= *false' "$config"; then
                "${as_root[@]}" cp -p "$config" "$config.before-trine"
                echo 'create_main_cluster = false' | "${as_root[@]}" tee -a "$config" >/dev/null
                changed=1
            fi
        fi
        # Debian would also start Redis on port 6379, Firebird on port 3050, BIND and unbound on port 53,
        # Prometheus on port 9090, MariaDB on port 3306, HAProxy and Docker, at each boot.
        quiet=()
        chosen() { printf '%s\n' "${packages[@]}" | grep -qxF "$1"; }
        if have systemctl; then
            for service in redis-server:redis-server docker.io:docker.service docker.io:docker.socket \
                firebird3.0-server:firebird3.0.service haproxy:haproxy.service bind9:named.service \
                unbound:unbound.service prometheus:prometheus.service mariadb-server:mariadb.service \
                docker.io:containerd.service etcd-server:etcd.service pgbouncer:pgbouncer.service; do
                if chosen "${service%%:*}"; then quiet+=("${service#*:}"); fi
            done
        fi
        apt install --no-install-recommends "${packages[@]}"
        for service in "${quiet[@]}"; do
            "${as_root[@]}" systemctl disable "$service" >/dev/null 2>&1 || true
        done
        if [ -n "$changed" ]; then "${as_root[@]}" mv "$config.before-trine" "$config"; fi
        ;;
    dnf) "${as_root[@]}" dnf -y install "${packages[@]}" ;;
    apk) "${as_root[@]}" apk add "${packages[@]}" ;;
    pacman) "${as_root[@]}" pacman -Sy --noconfirm --needed "${packages[@]}" ;;
esac
[ -z "$postgres" ] || have_postgres postgres ||
    die "PostgreSQL was installed, but its programs were not found; set engine.bin_dir to their folder"
