#!/usr/bin/env bash
# Runs the unit tests of the crates that differ from a commit.
# Usage: test/changed.sh [COMMIT]    (default: the commit where the branch left origin/main, or else HEAD)
set -euo pipefail
cd "$(dirname "$0")/../.."
base=${1:-$(git merge-base HEAD origin/main 2>/dev/null || git rev-parse HEAD)}
mapfile -t folders < <({ git diff --name-only "$base"; git ls-files --others --exclude-standard; } |
    sed -nE 's#^(crates/[^/]+|sim|tests/history|tests|bench)/.*\.(rs|toml)$#\1#p' | sort -u)
if [ ${#folders[@]} -eq 0 ]; then
    echo "No crate has changed since ${base:0:10}: no unit tests are run"
    exit 0
fi
packages=() filter='none()'
for folder in "${folders[@]}"; do
    packages+=(-p "$(sed -n 's/^name = "\(.*\)"/\1/p' "$folder/Cargo.toml" | head -n 1)")
    filter+=" or package(${packages[-1]})"
done
echo "Unit tests of ${folders[*]}, changed since ${base:0:10}"
# The unit tests are in the libraries and programs. The tests in the folders tests/ need databases.
if cargo nextest --version >/dev/null 2>&1; then
    # With `-p`, cargo chooses other features than for `make test`, and compiles the dependencies again.
    exec cargo nextest run --workspace --lib --bins --no-tests=pass -E "$filter"
fi
exec cargo test "${packages[@]}" --lib --bins
