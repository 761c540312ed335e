# shellcheck shell=bash disable=SC2034 # The other scripts use the variables.
# What all scripts of a launch need: its settings, the provider's programs, and the secrets.
set -euo pipefail
shopt -s inherit_errexit
here=$(dirname "$(realpath "${BASH_SOURCE[0]}")")
root=${TRINE_LAUNCH_ROOT:-}
etc=$root/etc/trine run=$root/run/trine-launch dir=$root/var/lib/trine volumes=$root/var/lib/trine-volumes

say() { printf '%s\n' "$*" >&2; }
die() { say "error: $*"; exit 1; }
have() { command -v "$1" >/dev/null; }

# The keys of launch.json, with their defaults.
role='' cluster=main engine=postgres config='' node='' programs='' registry_user=''
store='' backup_store='' backup_every_s=300 mount_source='' mount_path=/mnt/store mount_type=nfs4
mount_options='' set=() members=() api=() agent_args=() packages=()
declare -A commands=() env=() secret_env=()
assignments=$(jq -r 'to_entries[] | select(.value != null and .value != "") | .key + "=" + (.value |
    if type == "array" then @sh "(\(.))"
    elif type == "object" then "(\([to_entries[] | @sh "[\(.key)]=\(.value // "")"] | join(" ")))"
    else @sh end)' "$etc/launch.json")
eval "$assignments"

# Prints the host name and the zone of node $1.
place_of() {
    printf '%s\n' "${members[@]}" | jq -Rr --arg node "$1" 'select(startswith($node + "=")) |
        split(", *"; "") | [.[0], (.[1:][] | select(test("^zone=|^[^=]*$"; "i"))) | sub(".*="; "")] | @tsv'
}

host='' zone='' folder=$dir/node key_file=$etc/store.key
if [ "$role" = node ]; then
    read -r host zone < <(place_of "$node") || die "$node is none of the members in $etc/launch.json"
    folder=$dir key_file=$dir/store.key
fi
for name in "${!env[@]}"; do export "$name=${env[$name]}"; done
for name in "${!secret_env[@]}"; do
    if [ -e "$run/env/$name" ]; then export "$name=$(<"$run/env/$name")"; fi
done
# For a replacement, the agent names the node, which may be another one.
export TRINE_ROLE=$role TRINE_CLUSTER=$cluster TRINE_NODE=${TRINE_NODE:-$node} TRINE_ZONE=${TRINE_ZONE:-$zone}
export HOME=${HOME:-/root}

# Says whether the provider has the program $1, and sets `program` to its command line.
provides() {
    if [ -n "${commands[$1]+set}" ]; then
        program=(bash -eo pipefail -c "${commands[$1]}" "$1")
        [ -n "${commands[$1]}" ]
    else
        program=("$programs/$1")
        [ -e "${program[0]}" ] || program=("$programs/$1.sh")
        [ -n "$programs" ] && [ -e "${program[0]}" ]
    fi
}

# Runs a program of the provider. One that hangs would prevent the next attempt.
provider() {
    provides "$1" || die "the program $1 is missing: check --programs, or add --command $1=TEXT"
    timeout --verbose --kill-after=10 "${patience_s:-600}" "${program[@]}" "${@:2}"
}

# Prints a secret, or nothing if it does not exist. Assign the output, so that a failure ends the script.
secret_if_any() {
    local value status=0
    value=$(patience_s=60 provider secret-get "$1" </dev/null) || status=$?
    [ $status != 4 ] || return 0
    [ $status = 0 ] || die "can't fetch the secret $1: secret-get has ended with $status"
    [ -n "$value" ] || die "the secret $1 is empty: if it does not exist, secret-get must end with 4"
    printf '%s\n' "$value"
}

secret() {
    local value
    value=$(secret_if_any "$1")
    [ -n "$value" ] || die "the secret $1 does not exist: wait for the first instance, or put it back"
    printf '%s\n' "$value"
}

put_secret() {
    [ -n "$2" ] || die "there is no value for the secret $1"
    printf '%s' "$2" | patience_s=60 provider secret-put "$1" >/dev/null || die "can't store the secret $1"
}

# Prints a file, or nothing if it does not exist.
content() { [ ! -e "$1" ] || cat "$1"; }

# Usage: write FILE TEXT [MODE]. A crash leaves the old or the new text.
write() {
    [ ! -e "$1" ] || [ "$(<"$1")" != "$2" ] || return 0
    mkdir -p "${1%/*}"
    local new
    new=$(mktemp "$1.XXXXXX")
    printf '%s\n' "$2" >"$new"
    chmod "${3:-600}" "$new"
    sync "$new"
    mv "$new" "$1"
    sync "${1%/*}"
}

# Usage: fetch_secret NAME FILE
fetch_secret() {
    local value
    value=$(secret "$1")
    write "$2" "$value"
}

# Prints the string with the key $1 from a file of TOML that trine has written.
toml_string() {
    sed -nE "/^$1 = /{ s///; /^\"/{ s/^(\"\"\"|\")(.*)\1$/\2/; s/\\\\(.)/\1/g; p; q }
        s/^('''|')(.*)\1$/\2/; p; q }" "$2"
}

# Says whether the expression $1 of jq holds for the cluster's status, in which `.me` is this node.
status_has() {
    local status
    status=$(trine status --dir "$dir" --json 2>/dev/null) || true
    [ "$(jq --arg me "${node:-solo}" ".me = \$me | $1" <<<"$status" 2>/dev/null)" = true ]
}
is_primary() { status_has '.primary == (.nodes[] | select(.writable).name) and .primary == .me'; }

# Prints the variable $1, which must be a whole number, or 0 if it is not set.
whole_number() {
    [[ ${!1:-0} =~ ^(0|[1-9][0-9]*)$ ]] || die "$1 must be a whole number, not '${!1}': correct it in --env"
    echo "${!1:-0}"
}

# Prints a line for each file system of the database that can be extended: the folder, the number of the
# device, the type, and the used and the free bytes. The machine's own counts only if it is meant to grow.
disks() {
    local place path
    for place in "$dir" "$volumes"/*; do
        mountpoint -q "$place" || [[ $role != node && $place = "$dir" && -n ${TRINE_DISK_MAX_GIB:-} ]] ||
            continue
        if [ -e "$place" ]; then path=$place; else path=${place%/*}; fi
        findmnt -nbo MAJ:MIN,FSTYPE,USED,AVAIL -T "$path" |
            awk -v place="$place" '$2 ~ /^(ext4|xfs)$/ { print place, $0 }'
    done
}

# What `trine init` and `trine agent` get. The user's settings come last, and so they count.
settings=(--cluster="$cluster" --config="$etc/settings.toml")
[ -z "$registry_user" ] || settings+=(--set=database.registry.helper=trine)
settings+=("${set[@]/#/--set=}")
# What `trine init` and `trine node prepare` get.
node_args=("--node=solo=127.0.0.1,zone=solo")
if [ "$role" = node ]; then
    node_args=("${members[@]/#/--node=}")
    if provides volume-attach; then node_args+=(--set="replace.volume=['$here/replace.sh']"); fi
    if provides instance-end; then
        node_args+=(--set="replace.machine=['$here/replace.sh']" --set="replace.ca_dir=$etc/ca")
    fi
fi
node_args+=(--engine="$engine" ${store:+"--set=store.url=$store"} "${settings[@]}")

# Prints the folder of the store, or nothing for a bucket.
store_folder() {
    local path=${store#file:}
    case $store in
        /*) realpath -m "$store" ;;
        file:*) realpath -m "$(printf '%b' "${path//%/\\x}")" ;;
    esac
}

# Only for a new database. Otherwise a missing folder means that the wrong file system is mounted.
create_store_folder() {
    local path
    path=$(store_folder)
    [ -z "$path" ] || mkdir -p "$path"
}
