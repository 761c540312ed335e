# shellcheck shell=bash disable=SC2034,SC2154 # The variables are those of `recipe` in install.sh.
# How install.sh fills the folder $dir once, and how it uses conda-forge, PyPI and npm.

unavailable() { echo "error: $name is not available: $*" >&2; exit 3; }
needs() { command -v "$1" >/dev/null || unavailable "it needs $1"; }

# Usage: once MARK COMMAND…
# Runs the command in a new, empty $dir, unless $dir has the file MARK. The command writes this file last,
# except for `complete`, which is written here and holds $pins. The folder is not built elsewhere and renamed,
# because the programs contain their own paths.
once() (
    mark=$dir/$1
    present() { [ -e "$mark" ] && { [ -z "$pins" ] || grep -qxF "$pins" "$mark"; }; }
    if present; then exit; fi
    # The databases' users must be able to run the programs.
    umask 022
    if ! mkdir -p "${dir%/*}" || [ ! -w "${dir%/*}" ]; then unavailable "can't write to ${dir%/*}"; fi
    # Two tests may ask for the same program.
    exec 9>"$dir.lock"
    flock 9
    if present; then exit; fi
    echo "==> Installing $name into $dir" >&2
    trap 'present || rm -rf "$dir"' EXIT
    rm -rf "$dir"
    mkdir "$dir"
    cd "$dir" || exit
    "${@:2}" >&2
    [ "$1" != complete ] || echo "$pins" >"$mark"
    present || { echo "error: $mark was not installed" >&2; exit 1; }
)

# Usage: record_version SERVER [OPTION]. This also shows that the server runs.
record_version() {
    local version
    version=$("bin/$1" "${@:2}" --version) || unavailable "the server does not run"
    version=${version##*Ver } version=${version#*(PostgreSQL) }
    echo "${version%% *}" >version
}

from_conda() {
    needs micromamba
    # micromamba refuses a folder that it has not created.
    cd / && rmdir "$dir"
    micromamba create -qy -p "$dir" -c conda-forge "$@"
    cd "$dir" || exit
}

# Usage: conda_tool VERSION [PACKAGE]. A tool needs no root. Without micromamba, the machine's own is used.
conda_tool() {
    dir=${XDG_CACHE_HOME:-$HOME/.cache}/trine/$name-$1 program=bin/$name
    if [ -x "$dir/$program" ] || command -v micromamba >/dev/null; then
        once "$program" from_conda "${2:-$name}=$1"
    else
        dir=$(command -v "$name") program='' || unavailable "install version $1, or micromamba"
    fi
}

# Usage: from_pypi FOLDER PACKAGE…
from_pypi() {
    # Debian has `venv` in a package of its own.
    if ! python3 -c 'import ensurepip' 2>/dev/null && [ "$(id -u)" -eq 0 ]; then
        apt-get -q update && apt-get -qy install python3-venv
    fi
    python3 -m venv "$1" || unavailable "it needs python3 with venv"
    "$1/bin/pip" install --quiet --disable-pip-version-check "${@:2}"
}

# Usage: from_npm FOLDER PACKAGE…
from_npm() {
    needs npm
    npm install --prefix "$1" --ignore-scripts --no-audit --no-fund --loglevel=error "${@:2}"
}
