#!/usr/bin/env bash
# Checks the dependencies' licences, sources and known defects against deny.toml.
# Usage: lint/dependencies.sh [--install]
#
# --install gets cargo-deny from conda-forge if the machine has micromamba. Otherwise the script compiles
# cargo-deny, which takes some minutes.
set -euo pipefail
cd "$(dirname "$0")/../.."
tools=${XDG_CACHE_HOME:-$HOME/.cache}/trine/cargo-deny
PATH=$PATH:$tools/bin

if ! cargo deny --version >/dev/null 2>&1; then
    if [ "${1:-}" != --install ]; then
        echo "NOT CHECKED: licences, sources and advisories of dependencies (no cargo-deny: run $0 --install)"
        exit 0
    fi
    if ! command -v micromamba >/dev/null ||
        ! micromamba create -qy -p "$tools" -c conda-forge cargo-deny; then
        cargo install --locked --debug --root "$tools" cargo-deny
    fi
fi
cargo deny --log-level error check bans licenses sources
# The list of advisories comes from GitHub. Some networks can't reach GitHub.
if ! cargo deny --log-level error fetch db 2>/dev/null; then
    echo "NOT CHECKED: advisories (their database can't be reached)"
    exit 0
fi
cargo deny --log-level error check --disable-fetch advisories
