#!/usr/bin/env bash
# Prints the secret $1. Exit code 4 may lead to a new database, so a missing folder is another failure.
set -euo pipefail
cd "$CLOUD/secrets/$TRINE_CLUSTER"
[ -e "$1" ] || exit 4
cat "$1"
