#!/usr/bin/env bash
# Prints this instance's id.
set -euo pipefail
cat /var/lib/cloud/data/instance-id
