#!/usr/bin/env bash
# The programs of earlier releases, with which the upgrade tests create their clusters.
#
#   previous-version.sh RELEASE   prints the path of the release's program. Exit code 3: it is not built.
#   previous-version.sh --build   builds the missing programs into /var/cache/trine-previous (TRINE_PREVIOUS).
#                                 --build-latest builds only that of the latest release.
#
# Build the tests first: the releases then reuse their compiled dependencies.
set -euo pipefail
cd "$(dirname "$0")/../.."

releases=(7c52d83 33c4ff34 27dc21af 761889ee bc26509f)
cache=${TRINE_PREVIOUS:-/var/cache/trine-previous}

# Cargo reuses a dependency only with the same version, profile and features. Gives the workspace in $1 ours.
align_dependencies() {
    cp Cargo.lock "$1"
    sed -i '/^\[profile\./,$d' "$1/Cargo.toml"
    awk '/^\[/ { keep = /^\[profile\.dev/ } keep && !/^trine/' Cargo.toml >>"$1/Cargo.toml"
    # An empty program that is built with the release, and depends on all that our tests depend on.
    # But not on those with exact versions: cargo would refuse ours beside those of the release.
    mkdir -p "$1/crates/features/src"
    echo 'fn main() {}' >"$1/crates/features/src/main.rs"
    cargo tree --workspace --edges normal,dev --depth 1 --prefix none --no-dedupe --format '{p}|{f}' |
        sort -u | awk -F '|' '
            BEGIN { print "[package]\nname = \"features\"\nedition = \"2024\"" }
            BEGIN { print "[lints.cargo]\nunused_dependencies = \"allow\"" }
            NF && !/^(trine|openraft|bollard)/ {
                split($1, package, /[ +]/)
                gsub(/[^,]+/, "\"&\"", $2)
                printf "[dependencies.d%d]\npackage = \"%s\"\n", NR, package[1]
                printf "version = \"%s\"\n", substr(package[2], 2)
                printf "default-features = false\nfeatures = [%s]\n", $2
            }' >"$1/crates/features/Cargo.toml"
}

# Leaves only dependencies in $1, and adds ours. Cargo would take another release's crates for this one's.
copy_dependencies() {
    local ours=${CARGO_TARGET_DIR:-target}/debug/build
    mkdir -p "$1"
    rm -rf "$1"/trine*
    [ ! -d "$ours" ] ||
        find "$ours" -mindepth 1 -maxdepth 1 ! -name 'trine*' -exec cp -au --reflink=auto -t "$1" {} +
}

build() (
    if ! git cat-file -e "$1^{commit}" 2>/dev/null; then
        echo "this clone lacks the release $1: get the whole history with 'git fetch --unshallow'" >&2
        exit 1
    fi
    mkdir -p "$cache/$1"
    sources=$work/$1
    mkdir "$sources"
    git archive "$1" | tar -x -C "$sources"
    cp rust-toolchain.toml "$sources"
    align_dependencies "$sources"
    copy_dependencies "$work/target/debug/build"
    (cd "$sources" && CARGO_INCREMENTAL=0 cargo build --workspace --bin trine --bin features \
        --target-dir ../target --config profile.dev.debug=false --config profile.dev.opt-level=0)
    install -m 755 "$work/target/debug/trine" "$cache/$1/trine.new"
    mv "$cache/$1/trine.new" "$cache/$1/trine"
)

if [[ ${1:?usage: previous-version.sh RELEASE | --build | --build-latest} = --build* ]]; then
    [ "$1" = --build ] || releases=("${releases[-1]}")
    work=$(mktemp -d)
    trap 'rm -rf "$work"' EXIT
    for release in "${releases[@]}"; do
        if [ ! -x "$cache/$release/trine" ]; then build "$release"; fi
    done
elif [ -x "$cache/$1/trine" ]; then
    echo "$cache/$1/trine"
else
    echo "the release $1 is not built here: run scripts/build/previous-version.sh --build" >&2
    exit 3
fi
