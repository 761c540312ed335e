#!/usr/bin/env bash
# The user data of machine 0, which has the provider's services: names, downloads and a load balancer.
set -euo pipefail
cd /mnt/cloud
mkdir -p names downloads
echo '10.0.0.11 registry.example.org downloads.example.org db.example.org' >names/services
systemd-run dnsmasq --keep-in-foreground --no-resolv --no-hosts --local=/#/ --hostsdir="$PWD/names"
systemd-run python3 -m http.server --directory "$PWD/downloads" 80

# Usage: listener NAME PORT CHECK MACHINE…
listener() {
    printf 'listen %s\n bind :%s\n option httpchk GET %s\n' "${@:1:3}"
    for n in "${@:4}"; do echo " server m$n 10.0.$n.11:6432"; done
}
cat >/etc/haproxy/haproxy.cfg <<END
defaults
 mode tcp
 timeout connect 1s
 timeout check 5s
 timeout client 1h
 timeout server 1h
 option redispatch 1
 default-server check port 8008 inter 500ms fall 2 rise 1 on-marked-down shutdown-sessions
$(listener solo 5001 /primary 11 12)
$(listener nodes 5003 /writer 1 2 3 4 5)
END
systemctl start haproxy
