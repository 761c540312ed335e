#!/usr/bin/env bash
# Installs what the machine lacks: the tools of the launch, and the database, or Docker and the image.
# Usage: software.sh TRINE_TOML
# shellcheck source=contrib/launch/common.sh
. "$(dirname "$0")/common.sh"
database=$(sed -nE '/^\[database\]/,/^\[/p' "$1")
image=$(toml_string image - <<<"$database") preset=$(toml_string preset "$1")
kind=$(toml_string kind <(sed -n '/^\[engine\]/,$p' "$1"))
missing=() services=()

have_server() {
    have "$1" || compgen -G "/usr/lib/postgresql/*/bin/$1" || compgen -G "/usr/pgsql-*/bin/$1"
} >/dev/null

# Usage: need PROGRAM 'PACKAGES OF APT' ['PACKAGES OF DNF']
need() {
    if have_server "$1"; then return 0; fi
    local names=$2 list
    have apt-get || names=${3:-$2}
    read -ra list <<<"$names"
    missing+=("${list[@]}")
}

is_installed() {
    if have apt-get; then
        [ "$(dpkg-query -Wf '${db:Status-Status}' "${1%%=*}" 2>/dev/null)" = installed ]
    else
        rpm --quiet -q "$1" || rpm --quiet -q --whatprovides "$1"
    fi
}

need_database() {
    # Amazon Linux has the version in its names.
    local pg=postgresql maria=mariadb mysql=mysql docker=moby-engine rhel=''
    if grep -qs '^ID="\?amzn' "$root/etc/os-release"; then
        pg=postgresql16 maria=mariadb1011 docker=docker
        # Its redis6 also has other names for the programs, so --install would not help.
        [ "$1" != redis ] || have redis-server ||
            die "Amazon Linux has no package with redis-server: set preset=valkey, or database.image"
    elif grep -qsE '^ID(_LIKE)?=.*\<(rhel|centos|ol)\>' "$root/etc/os-release"; then
        rhel=$(sed -nE 's/^VERSION_ID="?([0-9]+).*/\1/p' "$root/etc/os-release")
    fi
    case $rhel/$1 in
        # The default streams are too old. This fails if --prepare has chosen another one.
        9/postgres) have_server initdb || dnf -y module enable postgresql:16 || true ;;
        9/mariadb) have mariadbd || dnf -y module enable mariadb:10.11 || true ;;
        1?/mysql) mysql=mysql8.4 ;;
        1?/redis) have redis-server || die "RHEL $rhel has no Redis: set preset=valkey, or use --install" ;;
    esac
    case $1 in
        docker) need dockerd 'docker.io apparmor' $docker ;;
        postgres) need initdb postgresql "$pg-server $pg-contrib" ;;
        mariadb) need mariadbd 'mariadb-server mariadb-client' "$maria-server $maria"
            need mariadb-backup mariadb-backup "$maria-backup" ;;
        mysql) need mysqld mysql-server "$mysql-server" ;;
        redis) need redis-server redis-server redis ;;
        valkey) need valkey-server valkey-server valkey ;;
        mongodb) need mongod mongodb-org-server; need perl perl ;;
        firebird) need isql-fb 'firebird3.0-server firebird3.0-utils' firebird ;;
        sqlite) need python3 python3 ;;
    esac
}

software=${preset:-$kind}
[ -z "$image" ] || software=docker
if [ ${#packages[@]} -gt 0 ]; then
    for name in "${packages[@]}"; do is_installed "$name" || missing+=("$name"); done
elif ! grep -qE '^(bin_dir|socket) = ' "$1"; then
    need_database "${software,,}"
fi
if provides volume-attach && [ "$role" = node ]; then need mkfs.ext4 e2fsprogs; need cmp diffutils; fi
case ${mount_source:+$mount_type} in
    nfs*) need mount.nfs nfs-common nfs-utils ;;
    efs) need mount.efs amazon-efs-utils ;;
esac

# After an interrupted installation, a program may be there while its package is not set up.
mapfile -t -O ${#missing[@]} missing < <(content "$etc/installing")
if [ ${#missing[@]} -gt 0 ]; then
    mapfile -t missing < <(printf '%s\n' "${missing[@]}" | sort -u)
    write "$etc/installing" "$(printf '%s\n' "${missing[@]}")"
    if [ "$software" = postgres ]; then
        write "$root/etc/postgresql-common/createcluster.d/trine.conf" 'create_main_cluster = false' 644
    fi
    "$here/install.sh" "${missing[@]}" || die "name other packages with --install, and delete $etc/installing"
    rm "$etc/installing"
fi

# The agent runs the database. The distribution's service would take its port and its memory.
case $software in
    postgres) services=(postgresql) ;;
    mariadb | mysql) services=(mariadb mysql mysqld) ;;
    redis | valkey) services=("$software" "$software-server") ;;
    mongodb) services=(mongod) ;;
    firebird) services=(firebird firebird3.0) ;;
esac
for name in "${services[@]}"; do
    if systemctl -q is-enabled "$name" 2>/dev/null; then systemctl -q disable --now "$name"; fi
done

# Ubuntu confines these servers to the distribution's folders.
case $software in
    mysql) profile=usr.sbin.mysqld ;;
    mariadb) profile=mariadbd ;;
    *) profile='' ;;
esac
if [ -f "$root/etc/apparmor.d/$profile" ] && aa-enabled -q; then
    rules=$root/etc/apparmor.d/local/$profile
    # `trine check` reads no braces.
    for rule in /var/lib/trine{,-volumes}'/** rwk,'; do
        grep -qsxF "$rule" "$rules" || write "$rules" "$(content "$rules")"$'\n'"$rule" 644
    done
    apparmor_parser -r "$root/etc/apparmor.d/$profile"
fi

if [ -n "$image" ] && ! grep -q '^socket = ' <<<"$database"; then
    systemctl start docker
    # The agent can pull, too, but a failover would wait for it.
    helper=$(toml_string helper "$1")
    if have docker && ! grep -qE '^(pull = "never"|password_file = )' "$1" &&
        ! docker image inspect -- "$image" >/dev/null 2>&1; then
        write "$run/docker/config.json" "$(jq -n --arg helper "$helper" '{credsStore: $helper}')"
        timeout 1h docker --config "$run/docker" pull -q -- "$image" ||
            die "can't pull $image: check its name, --registry-user and the registry's password"
    fi
fi
