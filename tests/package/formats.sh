#!/usr/bin/env bash
# Builds all packages, compares their files, and runs a cluster of the image. TRINE_BIN names the program.
set -euxo pipefail
cd "$(dirname "$0")/../.."
DOCKER_HOST=unix://$(bash scripts/hosts/docker.sh)
export DOCKER_HOST
work=$(mktemp -d "${TRINE_TEST_DIR:-/var/tmp}/trine-formats.XXXXXX")
name=${work##*/}
trap 'docker rm -fv "$name"-{3,2,1}; docker rmi "${image:-}" || true; rm -rf "$work"' EXIT
DIST=$work DPKG_DEB_COMPRESSOR_TYPE=none make package
cd "$work"
[ "$(sha256sum --check SHA256SUMS | grep -c OK)" = 5 ]

dpkg-deb --extract trine_*.deb deb
mv deb/usr/share/zsh/{vendor-completions,site-functions}
rpm --root "$work/rpm" --dbpath /db --install --nodeps --noscripts trine-*.rpm
diff -r --exclude=db deb rpm
rpm --dbpath "$work/rpm/db" --query --scripts trine | grep 'systemctl stop'
tar -xf trine_*.tar.gz
# The files of a launch have fixed paths, so the tarball lacks them.
rm -r deb/usr/{bin/docker-credential-trine,lib/trine,lib/systemd/system/trine-*}
diff -r --ignore-matching-lines=^ExecStart= deb/usr trine_*/

image=$(docker load -i trine_*.oci.tar | sed -n 's/^Loaded image: //p')
run=(docker run --rm --network none)
left=$("${run[@]}" --entrypoint find "$image" /etc/ssl/private /var/lib/postgresql -type f)
[ -z "$left" ]
"${run[@]}" -v "$work:/out" "$image" init --cluster prod --out /out/prod --node-dir /var/lib/trine \
    --node n1=127.0.0.1,zone=a --node n2=127.0.0.2,zone=b --node n3=127.0.0.3,zone=c
network=none
for n in 1 2 3; do
    docker run -d --name "$name-$n" --network "$network" --stop-timeout 120 \
        --cap-add={SYS_PTRACE,SYS_NICE,IPC_LOCK} -v "$work/prod/n$n:/var/lib/trine" "$image"
    network=container:$name-1
done
docker exec "$name-1" timeout 120 sh -c 'until trine status | grep -w healthy; do sleep 1; done'
docker exec "$name-1" trine drill --primary --yes --aim 120
docker stop "$name-3"
[ "$(docker wait "$name-3")" = 0 ]
