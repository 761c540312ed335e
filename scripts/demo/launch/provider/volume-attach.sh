#!/usr/bin/env bash
# Attaches this node's volume $1, and prints its device. A new volume is blank, and has $2 bytes.
set -euo pipefail
cd "$CLOUD/volumes"
volume=$TRINE_CLUSTER-$TRINE_NODE-$1 me=$("${0%/*}/instance-id.sh")
exec 9<.
flock 9
if [ -e "$volume.holder" ]; then
    read -r holder device <"$volume.holder"
    if [ "$holder" = "$me" ]; then echo "$device"; exit; fi
    # Two machines that mount one file system destroy it.
    "${0%/*}/instance-gone.sh" "$holder" || { echo "$volume is still attached to $holder" >&2; exit 1; }
fi
[ -e "$volume.img" ] || truncate --size "${2:-8G}" "$volume.img"
# A container has no udev that would make the device's file, and the agent's unit may not.
read -r device _ < <(losetup --find)
IFS=: read -r major minor <"/sys/block/${device##*/}/dev"
[ -e "$device" ] || systemd-run --quiet --wait mknod -m 600 "$device" b "$major" "$minor"
losetup "$device" "$volume.img"
echo "$me $device" >"$volume.holder"
echo "$device"
