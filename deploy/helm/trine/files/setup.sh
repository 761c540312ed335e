# shellcheck shell=bash disable=SC2153,SC2154
# Runs after api.sh, before each installation and upgrade. It does what a template can't, because it depends
# on what exists already. It deletes no Secret.
printf '%s\n' "$OLDEST_TRINE" "$(trine --version | cut -d ' ' -f 2)" | sort --check=quiet --version-sort ||
    refuse "the image is older than the chart: build one of the chart's version, and set image.tag"

# Usage: value SECRET KEY
value() { jq -r --arg key "$2" '.data[$key] // "" | @base64d' <<<"$1"; }

# Usage: create KIND NAME DATA
create() {
    api POST "${1,,}s" "$(jq --arg kind "$1" --arg name "$2" '{apiVersion: "v1", $kind,
        metadata: (env.METADATA | fromjson + {$name}), data: .}' <<<"$3")" >/dev/null
}

new_secrets() {
    local more used
    used=$(api GET "configmaps/$NAME-origin" | jq '.data.used // empty')
    used+=$(jq '.status.readyReplicas // empty' <<<"$nodes")
    # With `kubectl apply`, the StatefulSet and its claims come before this Job.
    [ -n "$nodes" ] || used+=$(jq '.metadata.labels["app.kubernetes.io/instance"] // empty' <<<"$claims")
    [ -z "$used" ] || refuse "the cluster has volumes, but no Secret $CLUSTER_SECRET: put it back"
    mapfile -t more < <(grep . <<<"$FOLLOW")
    if [ -n "${SOURCE:-}" ]; then
        mapfile -t -O ${#more[@]} more < <(grep ^--set= <<<"$ARGUMENTS")
        more+=(--follow="$SOURCE" --config=/tmp/config.toml)
        install -m 600 <(echo "${SOURCE_KEY:-}") /tmp/source.key
    fi
    [ -z "$FOLLOWS" ] || [ -n "${SOURCE:-}" ] || refuse "follow.urlSecret must name a Secret with the key url"
    if [ -n "$password" ]; then
        jq -e '.data.password | @base64d | test("[\r\n]") | not' <<<"$app" >/dev/null ||
            refuse "the password in $APP_SECRET has a line break, which clients would send too: remove it"
        echo "$password" >"/tmp/$APP_SECRET"
        more+=(--password-file="/tmp/$APP_SECRET")
    fi
    trine node create-secrets --out /tmp/secrets "${more[@]}" || refuse "no Secret was made"
}

given_secrets() {
    local key
    mkdir /tmp/secrets
    for key in cluster-id ca.pem ca.key secrets.toml store.key; do
        value "$cluster" $key | grep . >/tmp/secrets/$key ||
            refuse "the Secret $CLUSTER_SECRET lacks $key: make it from the files of" \
                "\`trine node create-secrets\`, or choose another name with fullnameOverride"
    done
    [ -z "$FOLLOWS" ] || value "$cluster" source.json | grep . >/tmp/secrets/source.json ||
        refuse "only a new cluster can follow, and $CLUSTER_SECRET is that of another: use a new release"
    value "$cluster" app-password | grep . >/tmp/secrets/app-password ||
        sed -n 's/^app_password = .\(.*\).$/\1/p' /tmp/secrets/secrets.toml >/tmp/secrets/app-password
    # A cluster that has run may have rotated its password.
    [[ -n $nodes$claims || -z $password || $password = "$(</tmp/secrets/app-password)" ]] ||
        refuse "$APP_SECRET and $CLUSTER_SECRET have different passwords of app: remove the key password" \
            "and the URIs from the first, and rotate the password after the installation"
}

# Adds the missing keys. The CA of an earlier cluster at the same address is replaced.
complete_app_secret() {
    local data user
    user=$(value "$app" username)
    [ "${user:-app}" = app ] || [ -n "$cluster" ] ||
        refuse "the Secret $APP_SECRET is for the user $user, not app: name another with secrets.app"
    data=$(PASSWORD=${password:-$(</tmp/secrets/app-password)} jq --rawfile ca /tmp/secrets/ca.pem \
        --arg is_old "${cluster:+yes}" '(.data // {}) as $own | env as $e |
        "\($e.NAME).\($e.DOMAIN)" as $host |
        def uri(host): "\($e.SCHEME)://app:\($e.PASSWORD | @uri)@\(host):\($e.PORT)/app\($e.OPTIONS)";
        {uri: uri($host), "reader-uri": uri("\($e.NAME)-ro.\($e.DOMAIN)"), $host, port: $e.PORT,
         database: "app", username: "app", password: $e.PASSWORD, "ca.pem": $ca} | map_values(@base64) |
        ($is_old == "" and $own.host == .host) as $is_stale |
        with_entries(select(($own[.key] // "") == "" or $is_stale and .key == "ca.pem"))' <<<"${app:-null}")
    if [ -z "$app" ]; then
        create Secret "$APP_SECRET" "$data"
    elif [[ $data != '{}' && ($(jq .immutable <<<"$app") != true || -z $password) ]]; then
        api PATCH "secrets/$APP_SECRET" "{\"data\": $data}" >/dev/null || refuse "$APP_SECRET is incomplete"
    fi
}

store_secrets() {
    local file
    api DELETE "configmaps/$NAME-new" >/dev/null
    create ConfigMap "$NAME-new" "$(jq -R '{seed: .}' /tmp/secrets/seed)"
    rm -f /tmp/secrets/{seed,source.url}
    # This comes last, because it marks the work as done.
    create Secret "$CLUSTER_SECRET" "$(for file in /tmp/secrets/*; do
        jq -Rs --arg key "${file##*/}" '{($key): @base64}' "$file"
    done | jq -s add)"
}

# Kubernetes lets no template of claims change. So the StatefulSet is made anew, and adopts the running pods.
resize_template() {
    local size='.spec.volumeClaimTemplates[0].spec.resources.requests.storage' path=statefulsets/$NAME old new
    old=$(jq -r "$size" <<<"$nodes")
    is_smaller "$old" "$SIZE" || is_smaller "$SIZE" "$old" || return 0
    new=$(jq "$size = env.SIZE | del(.status) | .metadata |= {name, labels, annotations}" <<<"$nodes")
    api DELETE "$path?propagationPolicy=Orphan" >/dev/null
    until old=$(api GET "$path") && [ -z "$old" ]; do sleep 1; done
    until api PATCH "$path?fieldManager=trine" "$new" apply-patch+yaml >/dev/null; do sleep 1; done
    # Otherwise the fields would belong to this script, and the next upgrade would meet conflicts.
    api PATCH "$path" "$(jq '{metadata: .metadata | {managedFields}}' <<<"$nodes")" >/dev/null
}

cluster=$(api GET "secrets/$CLUSTER_SECRET")
app=$(api GET "secrets/$APP_SECRET")
nodes=$(api GET "statefulsets/$NAME")
claims=$(for n in 0 1 2; do api GET "persistentvolumeclaims/data-$NAME-$n"; done)
for name in $GIVEN; do
    api GET "secrets/$name" | grep -c . >/dev/null || refuse "the Secret $name is missing: create it first"
done
password=$(value "$app" password)
if [ -z "$cluster" ]; then new_secrets; else given_secrets; fi
try_settings /tmp/secrets
complete_app_secret
[ -n "$cluster" ] || store_secrets
[ -n "$nodes" ] || exit 0
# A StatefulSet of an earlier chart has a default that a server-side apply can't remove.
nodes=$(api PATCH "statefulsets/$NAME" '{"spec":{"updateStrategy":{"type":"OnDelete","rollingUpdate":null}}}')
resize_template
