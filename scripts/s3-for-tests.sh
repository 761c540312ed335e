#!/usr/bin/env bash
# Installs moto, a server with the protocol of S3, for the tests of the store. Prints the program's path.
# Usage: s3-for-tests.sh [FOLDER]    (default: /var/cache/trine-moto)
#
# Exit code 3: moto is not available. The test then prints NOT TRIED and passes.
set -euo pipefail
unavailable() { printf 'unavailable: moto: %s\n' "$*" >&2; exit 3; }

dir=$(realpath -m "${1:-/var/cache/trine-moto}")
if [ ! -e "$dir/complete" ]; then
    mkdir -p "$dir" 2>/dev/null && [ -w "$dir" ] || unavailable "can't write to $dir"
    # Debian has `venv` in a package of its own.
    if ! python3 -c 'import ensurepip' 2>/dev/null && [ "$(id -u)" -eq 0 ]; then
        { apt-get -q update && apt-get -qy install python3-venv; } >&2 ||
            unavailable "can't install python3-venv"
    fi
    python3 -m venv --clear "$dir" >&2 || unavailable "python3 with venv is missing"
    # The extra `server` brings the dependencies of all of Amazon's services. S3 needs only these.
    "$dir/bin/pip" install --quiet 'moto[s3]==5.2.5' flask flask-cors >&2 ||
        unavailable "pip can't install it"
    touch "$dir/complete"
fi
printf '%s\n' "$dir/bin/moto_server"
