#!/usr/bin/env bash
# Installs a server with the protocol of an object store, for the tests of the store. Prints the program's
# path.
# Usage: s3-for-tests.sh [SERVER]
#
#   moto         S3 (the default)
#   localbucket  S3; it refuses to overwrite an object, but ignores all other conditions
#   s3rver       S3; it ignores all conditions
#   azurite      Azure Blob Storage
#
# Exit code 3: the server is not available.
set -euo pipefail
server=${1:-moto}
dir=/var/cache/trine-$server
unavailable() { printf 'unavailable: %s: %s\n' "$server" "$*" >&2; exit 3; }

from_pypi() {
    # Debian has `venv` in a package of its own.
    if ! python3 -c 'import ensurepip' 2>/dev/null && [ "$(id -u)" -eq 0 ]; then
        { apt-get -q update && apt-get -qy install python3-venv; } ||
            unavailable "can't install python3-venv"
    fi
    python3 -m venv --clear "$dir" || unavailable "python3 with venv is missing"
    "$dir/bin/pip" install --quiet "$@" || unavailable "pip can't install it"
}

from_npm() {
    command -v npm >/dev/null || unavailable "npm is missing"
    npm install --prefix "$dir" --ignore-scripts --no-audit --no-fund --loglevel=error "$@" ||
        unavailable "npm can't install it"
}

case $server in
    # The extra `server` brings the dependencies of all of Amazon's services. S3 needs only these.
    moto) program=bin/moto_server install=(from_pypi 'moto[s3]==5.2.5' flask flask-cors) ;;
    localbucket) program=bin/localbucket install=(from_pypi localbucket==1.2.1) ;;
    s3rver) program=node_modules/.bin/s3rver install=(from_npm s3rver@3.7.1) ;;
    azurite) program=node_modules/.bin/azurite-blob install=(from_npm azurite@3.35.0) ;;
    *) echo "error: use moto, localbucket, s3rver or azurite" >&2; exit 2 ;;
esac

if [ ! -e "$dir/complete" ]; then
    mkdir -p "$dir" 2>/dev/null && [ -w "$dir" ] || unavailable "can't write to $dir"
    # Two tests may ask for the same server.
    exec 9<"$dir"
    flock 9
    [ -e "$dir/complete" ] || "${install[@]}" >&2
    touch "$dir/complete"
fi
printf '%s\n' "$dir/$program"
