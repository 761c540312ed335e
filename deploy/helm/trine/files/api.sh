# shellcheck shell=bash disable=SC2153
set -euo pipefail
shopt -s inherit_errexit

# After this exit code, Kubernetes does not repeat a Job.
refuse() {
    echo "error: $*" >&2
    # The rollout's log goes away with its Job.
    [ -z "${WRITES_EVENTS:-}" ] || api POST events "$(jq -n --arg message "$*" '{$message, type: "Warning",
        reason: "RolloutRefused", metadata: {generateName: "\(env.NAME)-"}, lastTimestamp: (now | todate),
        involvedObject: {kind: "StatefulSet", name: env.NAME, namespace: env.NAMESPACE}}')" >/dev/null || true
    exit 3
}

# Prints a line unless it was the last one.
say() { [ "$*" = "$(cat /tmp/said 2>/dev/null)" ] || echo "$*" | tee /tmp/said; }

# Usage: api METHOD PATH [BODY [TYPE]]
# Prints Kubernetes's answer, or nothing if the object is missing. Leaves the status in /tmp/code.
api() {
    local host=$KUBERNETES_SERVICE_HOST group=api/v1 type=json
    [[ $host != *:* ]] || host=[$host]
    [[ $2 != statefulsets* ]] || group=apis/apps/v1
    [ "$1" != PATCH ] || type=merge-patch+json
    curl -sS --retry "${retries:-5}" --retry-connrefused --connect-timeout 3 --max-time 20 --noproxy '*' \
        -o /tmp/answer -w '%{http_code}' --cacert /token/ca.crt -H "Content-Type: application/${4:-$type}" \
        -H @<(echo "Authorization: Bearer $(</token/token)") -X "$1" --data-binary @<(printf %s "${3:-}") \
        "https://$host:$KUBERNETES_SERVICE_PORT/$group/namespaces/$NAMESPACE/$2" >/tmp/code || return 1
    case $(</tmp/code) in
        20?) cat /tmp/answer ;;
        404) ;;
        *) say "Kubernetes refuses $1 $2: $(jq -r .message /tmp/answer)" >&2; return 1 ;;
    esac
}

# Usage: check HOST PATH
# Prints the status and the word of an agent's health check. Without an answer, the status is 000.
check() {
    local host=$1
    [[ $host != *:* ]] || host=[$host]
    : >/tmp/word
    echo "$(curl -s -m 3 --noproxy '*' -o /tmp/word -w '%{http_code}' "http://$host:8008/$2") $(</tmp/word)"
}

mapfile -t arguments < <(grep . <<<"$ARGUMENTS")
printf '%s\n' "$CONFIG" >/tmp/config.toml

# Lets the image's database judge the settings. $1 is a folder with secrets, or gets new ones.
try_settings() {
    trine node create-secrets --out "$1" >/dev/null
    trine node prepare "$NAME-0" --dir "$(mktemp -d)" --secrets "$1" --config /tmp/config.toml \
        "${arguments[@]}" >/dev/null 2>/tmp/why ||
        refuse "the settings are refused, and no pod is stopped for them: $(</tmp/why)"
    cat /tmp/why >&2
}

is_smaller() { (($(numfmt --from=auto "${1/k/K}") < $(numfmt --from=auto "${2/k/K}"))); }
