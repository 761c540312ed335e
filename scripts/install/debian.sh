# shellcheck shell=bash disable=SC2154 # $dir is that of `recipe` in install.sh.
# Unpacks Debian's packages into $dir, which is the current folder. No package is installed on the machine.

# Usage: from_own_suite FOLDER PACKAGE…. Unpacks the first of these packages that the machine's suite has.
from_own_suite() {
    needs apt-get
    local package
    # Without lists of packages, apt knows no package.
    apt-cache show "${@: -1}" &>/dev/null || apt-get -qq update
    for package in "${@:2}"; do
        apt-cache show "$package" 2>/dev/null | grep '^Filename:' >/dev/null && break
    done
    # The lists may name a version that the mirror has replaced.
    get() { apt-get -qq -o APT::Sandbox::User=root -o Acquire::Retries=2 download "$package"; }
    get || { apt-get -qq update && get; } || unavailable "apt can't download $package"
    dpkg-deb -x "$package"_*.deb "$1"
}

# Usage: from_suites 'SUITE…' PACKAGE…. Unpacks the packages with their libraries. apt's own lists stay as
# they are.
from_suites() {
    local apt=$dir/apt keys=/usr/share/keyrings/debian-archive-keyring.gpg suite package packages
    needs apt-get
    [ -r $keys ] || unavailable "$keys is missing: install the package debian-archive-keyring"
    mkdir -p "$apt"/{lists,archives}/partial "$apt/none"
    # No test needs these packages, and their own dependencies are often broken in sid.
    printf 'Package: %s\nStatus: install ok installed\nVersion: 999\nArchitecture: all\n\n' \
        locales postgresql-common postgresql-client-common ssl-cert >"$apt/status"
    for suite in $1; do
        echo "deb [signed-by=$keys] http://deb.debian.org/debian $suite main"
    done >"$apt/sources"
    # Signatures are checked, but not their expiry (Check-Valid-Until): some mirrors are out of date at times.
    # For a test, an old version is good enough.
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
    timeout 300 apt-get -qq update -o APT::Update::Error-Mode=any || unavailable "Debian $1 can't be reached"
    apt-get -q -s install "${@:2}" patchelf >"$apt/plan" ||
        unavailable "Debian $1 lacks its dependencies at the moment"
    # Only scripts that no test runs need Perl.
    mapfile -t packages < <(awk '$1 == "Inst" && $2 !~ /^(perl|libperl|libgdbm|libdb5)/ {
        print $2 "=" substr($3, 2) }' "$apt/plan")
    (cd "$apt/archives" && timeout 900 apt-get -qq download "${packages[@]}") ||
        unavailable "apt can't download its packages"
    for package in "$apt"/archives/*.deb; do dpkg-deb -x "$package" .; done
    rm -rf "$apt" etc var usr/share/{doc,man,locale}
    # A server looks for lib/ and share/ beside its bin/.
    ln -s usr/lib usr/share .
}

# Copies these programs to bin/ with the paths of the unpacked loader and libraries, and removes all others.
keep_programs() {
    local loaders libc=("$dir"/usr/lib/*/libc.so.6) program found
    mapfile -t loaders < <(compgen -G "$dir/usr/lib/*/ld-linux-*.so.*")
    if [ ${#loaders[@]} -eq 0 ] || [ ! -e "${libc[0]}" ]; then unavailable "its libc6 has another layout"; fi
    mkdir -p bin
    for program; do
        found=usr/sbin/$program
        [ -f "$found" ] || found=usr/bin/$program
        [ -f "$found" ] || unavailable "its packages have no $program"
        "${loaders[0]}" --library-path "${libc[0]%/*}" usr/bin/patchelf --set-interpreter "${loaders[0]}" \
            --force-rpath --set-rpath "${libc[0]%/*}" --output "bin/$program" "$found"
    done
    rm -rf usr/{bin,sbin}
}

debian_postgres() {
    from_suites 'sid experimental' postgresql{,-client}-"$1" "libpq5=$1*"
    # PostgreSQL looks for its files relative to the folder in which the package has its programs.
    ln -s "usr/lib/postgresql/$1/bin" bin
    local programs=(bin/*)
    mv bin/* usr/sbin
    keep_programs "${programs[@]#bin/}"
    record_version postgres
}

debian_mariadb() {
    from_suites "$1" mariadb-server mariadb-backup
    # This script would otherwise run the machine's own server.
    sed "s,^basedir=.*,basedir=$dir," usr/bin/mariadb-install-db |
        install -Dm 755 /dev/stdin bin/mariadb-install-db
    keep_programs mariadbd mariadb mariadb-{binlog,backup,upgrade,check} mbstream my_print_defaults resolveip
    ln -s bin sbin
    record_version mariadbd --no-defaults
}

debian_mysql() {
    local plugin
    from_suites "$1" mysql-server-core mysql-client-core
    keep_programs mysqld mysql mysqladmin mysqldump mysqlbinlog
    for plugin in semisync_source semisync_replica mysql_clone; do
        [ -f "usr/lib/mysql/plugin/$plugin.so" ] || unavailable "its packages have no $plugin.so"
    done
}
