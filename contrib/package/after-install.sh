#!/bin/sh
# Never starts or restarts a node: only the operator knows whether the cluster can spare it now.
set -e
# The folder is not part of the package, so no upgrade resets its owner, and no removal touches it.
[ -e /var/lib/trine ] || mkdir -m 755 /var/lib/trine
if [ -d /run/systemd/system ]; then
    systemctl daemon-reload || true
    if systemctl --quiet is-active trine.service; then
        echo "trine: this node runs its old version until you restart it:"
        echo "  see /usr/share/doc/trine/docs/upgrade.md"
    fi
fi
