#!/usr/bin/env bash
# Unpacks the MySQL of Debian's unstable suite (sid) and its libraries into a folder, for the tests. Prints
# the version and the folder. engine.bin_dir is the folder's bin/. The machine's own packages and apt's lists
# stay unchanged.
# Usage: mysql-for-tests.sh [FOLDER]    (default: /var/cache/trine-mysql)
#        mysql-for-tests.sh --mariadb   (MariaDB 11 of Debian 13, in /var/cache/trine-mariadb-11)
#        mysql-for-tests.sh --postgres  (PostgreSQL 19 of experimental, in /var/cache/trine-postgresql-19)
#        mysql-for-tests.sh 8.0|8.4     (this MySQL of conda-forge, in /var/cache/trine-mysql-VERSION)
#
# If the folder exists, the script only prints the two lines. To get a newer MySQL, remove the folder.
#
# Exit code 3: the suite can't be reached, or its packages do not work together at the moment.
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
die() { printf 'error: %s\n' "$*" >&2; exit 1; }
unavailable() { printf 'unavailable: %s of Debian %s: %s\n' "$server" "$suite" "$*" >&2; exit 3; }

series='' ask=(--no-defaults --version)
if [[ ${1:-} =~ ^[0-9]+\.[0-9]+$ ]]; then
    series=$1
    set -- "/var/cache/trine-mysql-$series"
fi
if [ "${1:-}" = --mariadb ]; then
    dir=/var/cache/trine-mariadb-11 suite=trixie
    wanted=(mariadb-server mariadb-backup)
    programs=(mariadbd mariadb mariadb-{binlog,backup,upgrade,check} mbstream my_print_defaults resolveip)
    plugins=()
elif [ "${1:-}" = --postgres ]; then
    dir=/var/cache/trine-postgresql-19 suite=sid
    wanted=(postgresql-19 postgresql-client-19 'libpq5=19*')
    programs=(postgres) ask=(--version)
    plugins=()
else
    dir=$(realpath -m "${1:-/var/cache/trine-mysql}") suite=sid
    wanted=(mysql-server-core mysql-client-core)
    programs=(mysqld mysql mysqladmin mysqldump mysqlbinlog)
    plugins=(semisync_source.so semisync_replica.so mysql_clone.so)
fi
server=${programs[0]}
keys=/usr/share/keyrings/debian-archive-keyring.gpg

present() {
    [ -f "$dir/version" ] || return 1
    [ "$server" != mariadbd ] || [ -x "$dir/bin/mariadb-upgrade" ] || return 1
    printf '%s\n%s\n' "$(cat "$dir/version")" "$dir"
    [ "$server" = mysqld ] || return 0
    # quick/ has the same programs, but its mysqld creates empty data faster (mysqld-for-tests.sh).
    mkdir -p "$dir/quick" "$dir/made"
    chmod 1777 "$dir/made"
    ln -sf "$dir"/bin/* "$dir/quick/"
    rm "$dir/quick/mysqld"
    install -m 755 "$here/mysqld-for-tests.sh" "$dir/quick/mysqld"
}
if present; then exit 0; fi
if [ -n "$series" ]; then
    command -v micromamba >/dev/null || die "MySQL $series comes from conda-forge: install micromamba"
    rm -rf "$dir"
    micromamba create -qy -p "$dir" -c conda-forge "mysql-server=$series" "mysql-client=$series" >&2
    version=$("$dir/bin/mysqld" --no-defaults --version | awk '{ print $3 }')
    printf '%s\n' "$version" >"$dir/version"
    present
    exit
fi
for program in apt-get dpkg-deb flock; do
    command -v "$program" >/dev/null || unavailable "$program is missing: this needs Debian"
done
[ -r "$keys" ] || unavailable "$keys is missing: install the package debian-archive-keyring"
mkdir -p "$(dirname "$dir")" || die "can't make $(dirname "$dir")"

# If the script runs several times at once, one run creates the folder, and the others wait.
exec 9>"$dir.lock"
flock 9
if present; then exit 0; fi
rm -rf "$dir" "$dir".new.*
new=$(mktemp -d "$dir.new.XXXXXX")
trap 'rm -rf "$new"' EXIT
# mktemp gives the folder to root only. The database's user must be able to enter the folder.
chmod 755 "$new"

apt=$new/apt
mkdir -p "$apt"/{lists,archives}/partial "$apt/none"
# No test needs these packages, and their own dependencies are often broken in sid.
for package in locales postgresql-common postgresql-client-common ssl-cert; do
    printf 'Package: %s\nStatus: install ok installed\nVersion: 999\nArchitecture: all\n\n' "$package"
done >"$apt/status"
printf 'deb [signed-by=%s] http://deb.debian.org/debian %s main\n' "$keys" "$suite" >"$apt/sources"
[ "$server" != postgres ] || sed -i 'p; s/ sid / experimental /' "$apt/sources"
# Signatures are checked, but not their expiry (Check-Valid-Until): some mirrors are out of date at times. For
# a test, an old version is good enough.
cat >"$apt/conf" <<END
Dir::Etc::Parts "$apt/none";
Dir::Etc::SourceList "$apt/sources";
Dir::Etc::SourceParts "$apt/none";
Dir::Etc::Preferences "$apt/none/preferences";
Dir::Etc::PreferencesParts "$apt/none";
Dir::State "$apt";
Dir::State::Lists "$apt/lists";
Dir::State::Status "$apt/status";
Dir::Cache "$apt";
Dir::Cache::Archives "$apt/archives";
Dir::Log "$apt";
APT::Install-Recommends "false";
APT::Sandbox::User "root";
Acquire::Languages "none";
Acquire::Check-Valid-Until "false";
Acquire::Retries "2";
Acquire::http::Timeout "20";
Debug::NoLocking "true";
END
export APT_CONFIG=$apt/conf LC_ALL=C DEBIAN_FRONTEND=noninteractive
run() { "$@" >"$new/log" 2>&1; }
why() { grep -aE '^(E|W|dpkg-deb: error):' "$new/log" | sort | head -n 1 || true; }

run timeout 300 apt-get -q update -o APT::Update::Error-Mode=any || unavailable "$(why)"
run apt-get -q -s install "${wanted[@]}" patchelf ||
    unavailable "the dependencies of its packages are not available: $(why)"
# Only scripts that no test runs need Perl.
mapfile -t packages < <(awk '$1 == "Inst" && $2 !~ /^(perl|libperl|libgdbm|libdb5)/ {
    print $2 "=" substr($3, 2) }' "$new/log")
(cd "$apt/archives" && run timeout 900 apt-get -q download "${packages[@]}") || unavailable "$(why)"
for package in "$apt"/archives/*.deb; do
    run dpkg-deb -x "$package" "$new" || unavailable "$(basename "$package") can't be unpacked: $(why)"
done

# patchelf writes the paths of the loader and of the libraries into the programs.
loader=$(cd "$new" && ls usr/lib*/ld-linux-*.so.* usr/lib/*/ld-linux-*.so.* 2>/dev/null | head -n 1)
libc=$(cd "$new" && ls usr/lib/*/libc.so.6 2>/dev/null | head -n 1)
[ -n "$loader" ] && [ -n "$libc" ] || unavailable "its libc6 has another layout"
libraries=$(dirname "$libc")
with_loader() { "$new/$loader" --library-path "$new/$libraries" "$@"; }
# The server looks for lib/ and share/ beside its bin/.
ln -s usr/lib usr/share "$new"
if [ "$server" = postgres ]; then
    # PostgreSQL looks for its files relative to the folder in which the package has its programs.
    ln -s usr/lib/postgresql/19/bin "$new/bin"
    mapfile -t programs < <(ls "$new/bin/")
    mv "$new"/bin/* "$new/usr/sbin"
fi
mkdir -p "$new/bin"
for program in "${programs[@]}"; do
    found=usr/sbin/$program
    [ -f "$new/$found" ] || found=usr/bin/$program
    [ -f "$new/$found" ] || unavailable "its packages have no $program"
    run with_loader "$new/usr/bin/patchelf" --set-interpreter "$dir/$loader" --force-rpath \
        --set-rpath "$dir/$libraries" --output "$new/bin/$program" "$new/$found" ||
        unavailable "patchelf: $(tail -n 1 "$new/log")"
done
if [ "$server" = mariadbd ]; then
    ln -s bin "$new/sbin"
    # This script would otherwise run the machine's own server.
    sed "s,^basedir=.*,basedir=$dir," "$new/usr/bin/mariadb-install-db" |
        install -m 755 /dev/stdin "$new/bin/mariadb-install-db"
fi
for plugin in "${plugins[@]}"; do
    [ -f "$new/usr/lib/mysql/plugin/$plugin" ] || unavailable "its packages have no $plugin"
done
version=$(with_loader "$new/bin/$server" "${ask[@]}" 2>"$new/log") ||
    unavailable "the server does not run: $(tail -n 1 "$new/log")"
version=${version##*Ver } version=${version#*(PostgreSQL) }
printf '%s\n' "${version%% *}" >"$new/version"
rm -rf "$apt" "$new/log" "$new"/{etc,var} "$new"/usr/{bin,sbin,share/{doc,man,locale}}
mv -T "$new" "$dir"
present
