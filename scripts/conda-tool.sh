#!/usr/bin/env bash
# Prints the path of a program that Debian does not have, and gets it from conda-forge if it is missing.
# Usage: conda-tool.sh NAME VERSION [PACKAGE]
#
# Exit code 3: the machine has neither the program nor micromamba.
set -euo pipefail
name=$1 version=$2
dir=${XDG_CACHE_HOME:-$HOME/.cache}/trine/$name-$version

if [ ! -x "$dir/bin/$name" ]; then
    if ! command -v micromamba >/dev/null; then
        if command -v "$name"; then exit 0; fi
        echo "$name is missing: install version $version, or micromamba, which then gets it" >&2
        exit 3
    fi
    micromamba create -qy -p "$dir" -c conda-forge "${3:-$name}=$version" >&2
fi
echo "$dir/bin/$name"
