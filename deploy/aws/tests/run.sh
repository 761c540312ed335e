#!/usr/bin/env bash
# Validates the examples, applies them against moto, and runs the programs there.
# Needs root, and micromamba or terraform.
# Usage: run.sh [group-of-one] [replicas] [cluster]
set -euo pipefail
cd "$(dirname "$0")/../../.."
[ $# -gt 0 ] || set -- group-of-one replicas cluster
export CHECKPOINT_DISABLE=1 TF_IN_AUTOMATION=1 TF_INPUT=0
if ! command -v moto_server >/dev/null || ! command -v aws >/dev/null; then
    tools=/var/cache/trine-aws
    python3 -m venv "$tools"
    "$tools/bin/pip" install --quiet 'moto[server]==5.2.1' awscli
    PATH=$tools/bin:$PATH
fi
terraform=$(bash scripts/install.sh terraform)
PATH=${terraform%/*}:$PATH
# Otherwise each example downloads the provider, from a registry that a build machine may not reach.
plugins=()
if command -v micromamba >/dev/null; then
    provider=/var/cache/trine-terraform-provider-aws-5.100
    [ -d $provider/plugins ] || micromamba create -qy -p $provider -c conda-forge terraform-provider-aws=5.100
    plugins=(-plugin-dir "$provider/plugins")
fi
terraform fmt -check -recursive deploy/aws
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
cp -r contrib deploy "$work"
for example; do
    cd "$work/deploy/aws/examples/$example"
    terraform init -no-color "${plugins[@]}" >/dev/null
    # Neither a route nor the caller's credentials lead to AWS from here.
    env -i PATH="$PATH" HOME="$work" CHECKPOINT_DISABLE=1 unshare --net --pid --kill-child \
        sh -ec 'ip link set lo up; python3 ../../tests/test_examples.py'
done
