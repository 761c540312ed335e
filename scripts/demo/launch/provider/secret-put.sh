#!/usr/bin/env bash
# Stores its input as the secret $1. A reader gets the old or the new value, and never a part.
set -euo pipefail
cd "$CLOUD/secrets/$TRINE_CLUSTER"
new=$(mktemp .XXXXXX)
cat >"$new"
mv "$new" "$1"
