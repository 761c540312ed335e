#!/usr/bin/env bash
# Points the host name $1 at this instance. The name server watches the folder, and skips hidden files.
set -euo pipefail
cd "$CLOUD/names"
address=$(ip -json -4 address show eth0 | jq -er '.[0].addr_info[0].local')
echo "$address $1" >".$1"
mv ".$1" "$1"
