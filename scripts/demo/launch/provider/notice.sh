#!/usr/bin/env bash
# Prints the announcement of this instance's end, if there is one.
set -euo pipefail
cd "$CLOUD/instances/$("${0%/*}/instance-id.sh")"
[ ! -e notice ] || cat notice
