#!/usr/bin/env bash
# Succeeds only if the instance $1 can never run again. An instance that is silent or unknown still may.
set -euo pipefail
[ -e "$CLOUD/instances/$1/gone" ]
