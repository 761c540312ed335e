#!/usr/bin/env bash
# Lets the clone in the current folder go on with a target folder in which another clone has built last.
# Usage: take-over-build.sh TARGET. Each clone must call this before it builds there.
set -euo pipefail
target=${1:?usage: take-over-build.sh TARGET}
former=$(cat "$target/clone" 2>/dev/null || true)
[ "$former" != "$PWD" ] || exit 0

# Until this is done, no clone's times describe the target folder.
rm -f "$target/clone"
# Cargo goes by the files' times. So a file counts as unchanged only if the former clone has the same one.
git ls-files -z | while IFS= read -r -d '' file; do
    if [ -n "$former" ] && cmp -s -- "$file" "$former/$file"; then
        touch -r "$former/$file" -- "$file"
    else
        touch -c -- "$file"
    fi
done
# Cargo does not notice that some programs have the former clone's path in them.
for list in "$target"/*/build/*/*/out/*.d; do
    if grep -qs '^# env-dep:CARGO_MANIFEST_DIR' "$list"; then rm -rf "${list%/out/*}/fingerprint"; fi
done
echo "$PWD" >"$target/clone"
