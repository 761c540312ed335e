#!/bin/sh
# Even a purge leaves /var/lib/trine alone: it may have the last copy of the data.
set -e
if [ -d /run/systemd/system ]; then systemctl daemon-reload || true; fi
