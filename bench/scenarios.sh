#!/usr/bin/env bash
# Runs the fault scenarios that measure something, one at a time, and prints each figure beside its aim.
# Usage: scenarios.sh PROGRAM
set -euo pipefail
TRINE_BIN=$(realpath -e "$1")
# Users' agents follow their load.
export TRINE_BIN TRINE_TEST_STRAIN=
cd "$(dirname "$0")/.."
scenarios=(
    disks::hanging:: standby_lost_and_back consensus_leader_lost standby_database_restarted
    standbys_stop_and_the names_lead_to_the_primary redis_in_a_container_survives
    primary_and_a_standby_lost_is_refused postgres_is_destroyed the_loss_of_all_machines
)
printf '| figure | measured | aim |\n|---|---:|---:|\n'
bash scripts/test/tier.sh soak --no-capture "${scenarios[@]}" | sed -n 's/^.*figure: //p'
