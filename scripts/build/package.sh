#!/usr/bin/env bash
# Builds the packages for this machine's architecture, and their checksums. Needs Debian or Ubuntu.
# Usage: package.sh [deb] [rpm] [tar] [oci]     (default: all)
#
#   TRINE_BIN  the program to pack (default: a new release build)
#   PROFILE    cargo's profile for that build: release (default) or dist
#   DIST       the folder for the packages (default: dist)
#   ENGINE     the image's database: postgres (default) or mariadb
#   SUITE      the image's release of Debian, which decides the database's version (default: trixie)
#   PACKAGES   further packages of Debian for the image, such as postgresql-17-pgvector
set -euo pipefail
umask 022
program=${TRINE_BIN:+$(realpath -e "$TRINE_BIN")}
dist=$(realpath -m "${DIST:-$(dirname "$0")/../../dist}")
cd "$(dirname "$0")/../.."
[ $# -gt 0 ] || set -- deb rpm tar oci
for format in "$@"; do
    case $format in
        deb | rpm | oci) bash scripts/install.sh "$format" ;;
        tar) ;;
        *) echo "error: there is no format $format: use deb, rpm, tar or oci" >&2; exit 2 ;;
    esac
done
if [ -z "$program" ]; then
    cargo build --locked --profile "${PROFILE:-release}" -p trine
    program=$(realpath "${CARGO_TARGET_DIR:-target}/${PROFILE:-release}/trine")
fi
version=$("$program" version | cut -d ' ' -f 2)
arch=$(dpkg --print-architecture)
name=trine_${version}_$arch
SOURCE_DATE_EPOCH=${SOURCE_DATE_EPOCH:-$(git log -1 --format=%ct 2>/dev/null || date +%s)}
export SOURCE_DATE_EPOCH
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
mkdir -p "$dist"
# The names of the functions are a quarter of the program. A debugger or a backtrace finds them by this link.
strip --strip-debug -o "$work/trine" "$program"
objcopy --only-keep-debug "$work/trine" "$dist/$name.debug"
objcopy --strip-all --add-gnu-debuglink="$dist/$name.debug" "$work/trine"

# Fills the folder $1, which becomes /usr or /usr/local.
fill_prefix() {
    local share=$1/share
    mkdir -p "$1"/{bin,lib/systemd/system} "$share"/{man/man1,doc/trine/contrib} \
        "$share"/{bash-completion/completions,zsh/site-functions,fish/vendor_completions.d}
    install "$work/trine" "$1/bin"
    cp contrib/trine.service "$1/lib/systemd/system"
    "$program" man --out "$share/man/man1" >/dev/null
    gzip -9n "$share"/man/man1/*
    "$program" completions bash >"$share/bash-completion/completions/trine"
    "$program" completions zsh >"$share/zsh/site-functions/_trine"
    "$program" completions fish >"$share/fish/vendor_completions.d/trine.fish"
    cp -r README.md CHANGELOG.md docs "$share/doc/trine"
    cp -r contrib/{grafana,prometheus,package/needrestart.conf} "$share/doc/trine/contrib"
    cp LICENSE "$share/doc/trine/copyright"
    chmod -R u=rwX,go=rX "$1"
}

# Fills the folder $1, which becomes /.
fill_root() {
    fill_prefix "$1/usr"
    sed -i 's|/usr/local/bin/|/usr/bin/|' "$1/usr/lib/systemd/system/trine.service"
    install -Dm 644 contrib/package/needrestart.conf "$1/etc/needrestart/conf.d/trine.conf"
    local launch=$1/usr/lib/trine/launch programs
    install -Dt "$launch" contrib/launch/*.sh
    install -m 644 -t "$launch" contrib/launch/common.sh
    install -Dm 644 -t "$launch/units" contrib/launch/units/*.conf
    install -m 644 -t "$1/usr/lib/systemd/system" contrib/launch/units/trine-*
    ln -s ../lib/trine/launch/registry-login.sh "$1/usr/bin/docker-credential-trine"
    for programs in deploy/*/programs; do
        [ ! -d "$programs" ] || find "$programs" -maxdepth 1 -type f \
            -exec install -Dt "$1/usr/lib/trine/$(basename "${programs%/*}")" {} +
    done
}

build_tar() {
    fill_prefix "$work/$name"
    tar -C "$work" --owner=root:0 --group=root:0 --sort=name --mtime="@$SOURCE_DATE_EPOCH" \
        -czf "$dist/$name.tar.gz" "$name"
}

build_deb() (
    root=$work/debian/tmp
    [ ! -d "$root" ] || return 0
    fill_root "$root"
    mv "$root"/usr/share/zsh/{site-functions,vendor-completions}
    install -D contrib/package/after-install.sh "$root/DEBIAN/postinst"
    install contrib/package/before-remove.sh "$root/DEBIAN/prerm"
    install contrib/package/after-remove.sh "$root/DEBIAN/postrm"
    cp contrib/package/control "$work/debian"
    cd "$root"
    find etc -type f -printf '/%p\n' >DEBIAN/conffiles
    find usr -type f -print0 | sort -z | xargs -0 md5sum >DEBIAN/md5sums
    cd "$work"
    # dpkg-gencontrol takes the version from a changelog. In a package, `~` marks a pre-release.
    printf 'trine (%s) stable; urgency=medium\n\n  * See CHANGELOG.md.\n\n -- trine <>  %s\n' \
        "${version//-/\~}" "$(date -R)" >debian/changelog
    dpkg-shlibdeps debian/tmp/usr/bin/trine
    dpkg-gencontrol
    dpkg-deb --root-owner-group --build "$root" "$dist/$name.deb" >/dev/null
)

build_rpm() {
    fill_root "$work/root"
    rpmbuild --quiet -bb contrib/package/trine.spec -D "trine_version ${version//-/\~}" \
        -D "trine_root $work/root" -D "_topdir $work/rpm" -D "_dbpath $work/rpm/db" \
        -D "_sourcedir $PWD/contrib/package" -D '_buildhost localhost'
    mv "$work"/rpm/RPMS/*/*.rpm "$dist"
}

build_oci() {
    build_deb
    local layout=$work/oci image=$work/oci:$version manifest title=trine packages=postgresql
    case ${ENGINE:-postgres} in
        postgres) ;;
        mariadb) title=trine-mariadb packages=mariadb-server,mariadb-backup ;;
        *) echo "error: there is no image for $ENGINE: use postgres or mariadb" >&2; exit 2 ;;
    esac
    # The image must have no database of Debian's, no private key, and nothing about this machine.
    # initdb would try huge pages, which ends with a bus error in a container that has none.
    # shellcheck disable=SC2016 # mmdebstrap gives each hook the root folder as $1.
    mmdebstrap --quiet --variant=apt --include="$packages,ca-certificates,curl,jq,locales,tini" \
        ${PACKAGES:+--include="$PACKAGES"} \
        --setup-hook='mkdir -p "$1/etc/postgresql-common/createcluster.d"' \
        --setup-hook='echo create_main_cluster=false >"$1/etc/postgresql-common/createcluster.d/trine.conf"' \
        --customize-hook="upload '$dist/$name.deb' /trine.deb" \
        --customize-hook='chroot "$1" dpkg -i /trine.deb' \
        --customize-hook='chroot "$1" useradd --uid 6432 --user-group --home-dir /tmp trine' \
        --customize-hook='chroot "$1" localedef -i en_US -f UTF-8 en_US.UTF-8' \
        --customize-hook='find "$1/usr/share" -name postgresql.conf.sample \
            -exec sed -i "s/^#huge_pages = try/huge_pages = off/" {} +' \
        --customize-hook='rm -rf "$1"/var/lib/mysql/*' \
        --customize-hook='cd "$1" && rm -f trine.deb etc/hostname etc/resolv.conf etc/ssl/*/*snakeoil*' \
        "${SUITE:-trixie}" "$work/layer.tar" </dev/null
    umoci init --layout "$layout"
    umoci new --image "$image"
    umoci raw add-layer --image "$image" "$work/layer.tar"
    # The first process of a container must reap the processes that have lost their parent.
    umoci config --image "$image" --config.entrypoint={tini,--,trine} \
        --config.cmd={agent,--config,/var/lib/trine/trine.toml} --config.volume=/var/lib/trine \
        --config.env=PATH=/usr/sbin:/usr/bin --config.label="org.opencontainers.image.version=$version"
    umoci gc --layout "$layout"
    # Docker's own image store reads only manifest.json.
    manifest=$(jq -r '.manifests[0].digest' "$layout/index.json")
    jq --arg tag "$title:$version" 'def blob: "blobs/" + (.digest | sub(":"; "/"));
        [{Config: (.config | blob), RepoTags: [$tag], Layers: (.layers | map(blob))}]' \
        "$layout/blobs/${manifest/://}" >"$layout/manifest.json"
    tar -C "$layout" --owner=root:0 --group=root:0 -cf "$dist/$title${name#trine}.oci.tar" \
        oci-layout index.json manifest.json blobs
}

for format in "$@"; do
    echo "==> Packing $format"
    "build_$format"
done
cd "$dist"
sha256sum trine[-_]* | tee SHA256SUMS
