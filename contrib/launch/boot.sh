#!/usr/bin/env bash
# Prepares this machine as launch.json says, and starts the agent. It runs at each boot, and again after a
# failure, so each step first looks at what is done.
# shellcheck source=contrib/launch/common.sh
. "$(dirname "$0")/common.sh"
umask 022
install -d -m 700 "$run"
draft=$run/draft units=$root/run/systemd/system step='' lacks=''
trap '[ $? = 0 ] || say "the launch has failed at: $step"; rm -rf "$draft"' EXIT
step() { step=$1; say "$step"; "${@:2}"; }

fetch_variables() {
    for name in "${!secret_env[@]}"; do
        fetch_secret "${secret_env[$name]}" "$run/env/$name"
        export "$name=$(<"$run/env/$name")"
    done
}

# `trine init` checks and merges the settings.
make_draft() {
    write "$etc/settings.toml" "$config"
    # Parameters may be secret.
    chmod 600 "$etc/settings.toml" "$etc/launch.json"
    rm -rf "$draft"
    local output
    if output=$(trine init --out "$draft" --node-dir "$dir" "${node_args[@]}" 2>&1); then
        write "$etc/draft.toml" "$(<"$draft/${node:-solo}/trine.toml")"
    else
        # A node that has run keeps its earlier settings.
        [[ $role = node && -e $etc/draft.toml ]] || die "$output"
        say "warning: $output"
    fi
}

mount_store() {
    if [ -n "$mount_source" ] && ! mountpoint -q "$mount_path"; then
        # With cached listings, an instance would miss the claim and the newest log of another one.
        local options=defaults fresh=lookupcache=positive,acdirmin=0,acdirmax=0
        case $mount_type in
            nfs*) options=hard,$fresh ;;
            efs) options=tls,$fresh ;;
        esac
        mkdir -p "$mount_path"
        timeout 120 mount -t "$mount_type" -o "${mount_options:-$options}" -- "$mount_source" "$mount_path" ||
            die "can't mount $mount_source at $mount_path"
    fi
    local path
    path=$(store_folder)
    [ -n "$path" ] || return 0
    mountpoint -q "$mount_path" || die "nothing is mounted at $mount_path: mount it, or add --mount-source"
    [[ $path/ = "$(realpath "$mount_path")"/* ]] ||
        die "the store $store would be lost with this machine: use a folder below $mount_path"
}

prepare_solo() {
    local key new init=(trine store init --store="$store" --cluster="$cluster" --key-file="$key_file")
    key=$(secret_if_any store-key)
    if [ -z "$key" ] && [ ! -e "$key_file" ]; then
        new=$(secret_if_any new)
        [ "$new" = yes ] ||
            die "the secret store-key is missing: for a new, empty database, set the secret \`new\` to yes"
        # A place whose key can't be stored would block its name. So this tries the right to store first.
        put_secret new yes
        create_store_folder
        "${init[@]}" >/dev/null
    fi
    "$here/secrets.sh" fetch
    # The agent would refuse a wrong store, too, but then stay down.
    "${init[@]}" >/dev/null
}

end_founding() {
    local new
    provides secret-put || return 0
    new=$(secret_if_any new)
    [ "$new" != yes ] || put_secret new no
}

# The node starts without such a volume, too: it votes, and the cluster can replace the volume.
mount_replacements() {
    local names
    mapfile -t names < <(grep -rhsoP '/trine-volumes/\K[^/]+' "$dir/disks" | sort -u)
    for name in "${names[@]}"; do "$here/volume.sh" "$name" "$volumes/$name" || lacks+=" $name"; done
}

# On another image, the database's user may have other numbers.
adopt_files() {
    local user old new
    [ "$engine" != volume ] || return 0
    user=$(toml_string user <(sed -n '/^\[engine\]/,/^\[/p' "$dir/trine.toml"))
    if [ "$engine" = postgres ]; then user=${user:-postgres}; else user=${user:-mysql}; fi
    new=$(getent passwd "$user" | cut -d : -f 3,4) || die "the database's user $user does not exist"
    for place in "$dir" "$volumes"/*; do
        mountpoint -q "$place" || continue
        old=$(content "$place/launch/owner")
        if [ -n "$old" ] && [ "$old" != "$new" ]; then
            chown -hR --from="${old%:*}" "${new%:*}" "$place"
            chown -hR --from=":${old#*:}" ":${new#*:}" "$place"
        fi
        write "$place/launch/owner" "$new"
    done
}

# What is written here lasts until the next boot, so nothing starts the agent before the mounts are there.
start_units() {
    local start=(trine.service trine-secrets.timer trine-secrets.path)
    install -Dm 644 "$here/units/agent.conf" "$units/trine.service.d/launch.conf"
    [ "$role" = node ] || install -m 644 "$here/units/instance.conf" "$units/trine.service.d"
    if [ -n "$backup_store" ]; then
        write "$units/trine-copy.timer.d/every.conf" \
            "$(printf '[Timer]\nOnActiveSec=%d\nOnUnitInactiveSec=%d' "$backup_every_s"{,})" 644
        start+=(trine-copy.timer)
    fi
    systemctl daemon-reload
    [ ! -e "$run/noticed" ] || die "the provider has announced the end of this instance"
    systemctl start "${start[@]}" || die "the agent does not start: $(journalctl -u trine -o cat -n 10)"
}

# An instance that never gets ready must be watched, and must answer notices, too.
systemctl start --no-block trine-watch.timer
if provides notice; then systemctl start --no-block trine-notices; fi
step 'checking the settings' make_draft
step 'fetching the variables' fetch_variables
step 'installing the database' "$here/software.sh" "$etc/draft.toml"
step 'mounting the store' mount_store
case $role in
    solo) step 'fetching the key' prepare_solo; end_founding ;;
    replica) step 'fetching the secrets' "$here/secrets.sh" fetch ;;
    node)
        step "taking the place of $node" "$here/node.sh"
        end_founding
        mount_replacements
        adopt_files
        ;;
    *) die "the role must be solo, replica or node" ;;
esac
step 'starting the agent' start_units
# For a replica, `ready` may wait for the whole restore.
[ "$role" != replica ] || patience_s=0
if provides ready; then step 'telling the provider' provider ready; fi
[ -z "$lacks" ] || step 'mounting the volumes' die "the agent runs without:$lacks"
say "launched: \`trine status --dir $dir\` shows the rest"
