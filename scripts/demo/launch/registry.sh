#!/usr/bin/env bash
# Starts a registry with TLS and a login on machine 0, and pushes an image of this machine's PostgreSQL.
set -euo pipefail
host=registry.example.org password=/mnt/cloud/secrets/solo/registry-password
cd /etc/docker/registry
openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj "/CN=$host" \
    -addext "subjectAltName=DNS:$host" -keyout key.pem -out /mnt/cloud/registry.crt
install -D /mnt/cloud/registry.crt "/etc/docker/certs.d/$host/ca.crt"
htpasswd -Bic users demo <"$password"
cat >config.yml <<END
version: 0.1
storage: {filesystem: {rootdirectory: /var/lib/docker-registry}}
http: {addr: ":443", tls: {certificate: /mnt/cloud/registry.crt, key: $PWD/key.pem}}
auth: {htpasswd: {realm: demo, path: $PWD/users}}
END
systemd-run docker-registry serve "$PWD/config.yml"
systemctl start docker

bin=$(echo /usr/lib/postgresql/*/bin)
programs=("$bin"/{postgres,initdb,pg_isready} "${bin%/*}"/lib/{plpgsql,dict_snowball}.so /bin/{sh,mv,rm,sync})
{
    printf '%s\n' "${programs[@]}" /etc/{passwd,group} /usr/share/{postgresql,zoneinfo/UTC}
    ldd "${programs[@]}" | grep -oP '/\S+(?= \()'
} | sort -u | tar --create --dereference --files-from - |
    docker import --change "ENV PATH=$bin:/bin" --change 'USER 65534:65534' - "$host/postgres"
until curl -s --cacert /mnt/cloud/registry.crt "https://$host/v2/" | grep UNAUTHORIZED; do sleep 1; done
docker login --username demo --password-stdin "$host" <"$password"
docker push --quiet "$host/postgres"
systemctl stop docker.socket docker containerd
