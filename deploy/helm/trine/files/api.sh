# shellcheck shell=bash
set -euo pipefail
shopt -s inherit_errexit

# Usage: api METHOD PATH [BODY]
# Prints Kubernetes's answer, or nothing if the object is missing or exists already. Fails otherwise.
api() {
    local code host=$KUBERNETES_SERVICE_HOST
    [[ $host != *:* ]] || host=[$host]
    code=$(curl -sS --retry 5 --retry-connrefused --max-time 20 --noproxy '*' -X "$1" -o /tmp/answer \
        -w '%{http_code}' --cacert /token/ca.crt -H @<(echo "Authorization: Bearer $(</token/token)") \
        -H 'Content-Type: application/yaml' --data-binary @<(printf %s "${3:-}") \
        "https://$host:$KUBERNETES_SERVICE_PORT/api/v1/namespaces/$NAMESPACE/$2")
    case $code in
        20?) cat /tmp/answer ;;
        404 | 409) ;;
        *) echo "error: Kubernetes refuses $1 $2: $(</tmp/answer)" >&2; return 1 ;;
    esac
}
