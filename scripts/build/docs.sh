#!/usr/bin/env bash
# Builds the manual as a site with a search, and fails if docs/SUMMARY.md lacks a page.
# Usage: docs.sh [FOLDER]    (default: target/manual)
#
# Exit code 3: mdBook is missing, and can't be installed.
set -euo pipefail
site=$(realpath -m "${1:-$(dirname "$0")/../../target/manual}")
cd "$(dirname "$0")/../.."

# mdBook silently leaves out the pages that the summary does not name.
unlisted=$(cd docs && find . -name '*.md' ! -name SUMMARY.md -printf '%P\n' | sort |
    while read -r page; do grep -qF "]($page)" SUMMARY.md || echo "docs/$page"; done)
if [ -n "$unlisted" ]; then
    printf 'error: add these pages to docs/SUMMARY.md:\n%s\n' "$unlisted" >&2
    exit 1
fi

mdbook=$(bash scripts/install.sh mdbook)
MDBOOK_LOG=warn "$mdbook" build --dest-dir "$site"
echo "The manual is in $site/index.html"
