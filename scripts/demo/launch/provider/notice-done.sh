#!/usr/bin/env bash
# Lets the provider end this instance.
set -euo pipefail
touch "$CLOUD/instances/$("${0%/*}/instance-id.sh")/may-end"
