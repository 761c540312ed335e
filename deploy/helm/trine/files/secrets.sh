# shellcheck shell=bash
# Runs after api.sh, before each installation. A template could not tell whether the secrets exist already.

# Usage: create KIND NAME KEY=VALUE…
create() {
    local text="{apiVersion: v1, kind: $1, metadata: {name: $2}, data: {" pair
    for pair in "${@:3}"; do
        if [ "$1" = Secret ]; then pair=${pair%%=*}=$(printf '%s' "${pair#*=}" | base64 -w0); fi
        text+="${pair%%=*}: '${pair#*=}', "
    done
    api POST "${1,,}s" "$text}}" >/dev/null
}

found=$(api GET "secrets/$RELEASE-cluster")
if [ -n "$found" ]; then
    echo "the secret $RELEASE-cluster exists, so the cluster goes on with its volumes"
    exit 0
fi
trine node create-secrets --out /tmp/new
cd /tmp/new || exit
api DELETE "configmaps/$RELEASE-new" >/dev/null
api DELETE "secrets/$RELEASE-app" >/dev/null
create ConfigMap "$RELEASE-new" "seed=$(<seed)"
login=$SCHEME://app:$(<app-password) host=$RELEASE.$DOMAIN
create Secret "$RELEASE-app" "uri=$login@$host:$PORT/app$OPTIONS" "host=$host" "port=$PORT" database=app \
    "reader-uri=$login@$RELEASE-ro.$DOMAIN:$PORT/app$OPTIONS" username=app "password=$(<app-password)" \
    "ca.pem=$(<ca.pem)"
# This comes last, because it marks the work as done.
files=()
for file in cluster-id ca.pem ca.key secrets.toml store.key; do files+=("$file=$(<"$file")"); done
create Secret "$RELEASE-cluster" "${files[@]}"
