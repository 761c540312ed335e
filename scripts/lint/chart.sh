#!/usr/bin/env bash
# Lints the chart, validates its objects against Kubernetes's schemas, and checks that it refuses mistakes.
# run.sh runs it, after it has installed the tools of Python. Exit code 3: helm is not available.
set -euo pipefail
cd "$(dirname "$0")/../.."
helm=$(bash scripts/install.sh helm)
chart=deploy/helm/trine objects=$(mktemp --suffix .yaml) parent=$(mktemp -d)
trap 'rm -rf "$objects" "$parent"' EXIT
die() { echo "error: $*" >&2; exit 1; }

version=$(sed -n 's/^version = "\(.*\)"/\1/p' Cargo.toml)
grep -qx "appVersion: $version" $chart/Chart.yaml || die "the chart's appVersion must be $version"
grep -q "trine:$version}" deploy/compose/compose.yaml || die "the Compose file must name trine:$version"

all=engine=mariadb,spread=zones,store.url=file:///mnt/store/a,store.claim=a,store.envSecret=a
all+=',restore.from=s3://a,restore.keySecret=a,storage.className=a'
all+=',image.pullSecrets={a},monitoring.public=true'
all+=',enabled=true,nameOverride=x,commonLabels.a=1,podAnnotations.b=true,service.type=NodePort'
all+=',jobs.deadlineSeconds=60'
all+=',sidecars[0].name=a,sidecars[0].image=a,podSecurityContext.runAsUser=50000,secrets.app=a'
for values in spread=preferred follow.urlSecret=a follow.store=s3://a,follow.keySecret=a "$all"; do
    "$helm" lint --quiet --strict $chart --set "$values" || exit 1
    "$helm" template db $chart --set "$values" >"$objects" || exit 1
    said=$("${XDG_CACHE_HOME:-$HOME/.cache}/trine/lint/bin/kubernetes-validate" --strict "$objects") ||
        die "$said"
done
"$helm" template db $chart >"$objects"
grep -q 'requiredDuringScheduling' "$objects" || die "by default, two pods may share a machine"
grep -q 'sslmode=verify-full' "$objects" || die "the application's URI checks no certificate"
! grep -q activeDeadlineSeconds "$objects" || die "a rollout gives up while the cluster is paused"
# Argo CD renders the chart like this.
"$helm" template db $chart --api-versions batch/v1/Job >"$objects"
[ "$(grep -c '^  activeDeadlineSeconds: 600$' "$objects")" = 2 ] || die "a Job can block Argo CD for ever"
said=$(grep '"helm.sh/hook":' "$objects" | grep -v 'argoproj.io/hook":"Sync",.*argoproj.io/sync-wave":"0"') &&
    die "Argo CD would wait for an unready pod, because this is a step of its own: $said"
for mistake in engine=mysql storage.sise=1Gi store.url=/backup restore.from=s3://a follow.store=s3://a \
    fullnameOverride=A; do
    said=$("$helm" template db $chart --set $mistake 2>&1) && die "the chart takes $mistake"
    [[ $said = *"${mistake%%[.=]*}"* ]] || die "the chart does not name the mistake $mistake: $said"
done

mkdir "$parent/charts"
cp -r $chart "$parent/charts"
echo "{apiVersion: v2, name: shop, version: 1.0.0, dependencies: [{name: trine, version: $version, alias: a},
    {name: trine, version: $version, alias: b, condition: b.enabled}]}" >"$parent/Chart.yaml"
"$helm" template db "$parent" --set b.enabled=true,b.nameOverride=b >/dev/null || exit 1
[[ $("$helm" template db "$parent" 2>&1) = *'two clusters'* ]] || die "two subcharts may have one name"
