#!/usr/bin/env bash
# Installs the missing programs that builds, tests and demos need.
# Usage: install.sh NAME…    (without a name: lists the names)
#
# A group comes from the distribution's packages. Each other name gets a folder of its own, and the script
# prints the path of this folder or of its program. To get a newer version, remove the folder.
#
# Exit code 3: this machine can't get it.
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
# shellcheck source=scripts/install/methods.sh
. "$here/install/methods.sh"
# shellcheck source=scripts/install/debian.sh
. "$here/install/debian.sh"

groups=(postgres mariadb mysql redis tests ci bench fuzz console lint deb rpm oci machines kubernetes)
groups+=(jq python)
databases=(postgresql-{17,18,19} mariadb-11 mysql mysql-{8.0,8.4} presets)
others=(moto localbucket s3rver azurite drivers cloud-init patroni patroni-program)
tools=(cargo-nextest actionlint helm mdbook terraform)

recipe() {
    local name=$1 dir=/var/cache/trine-$1 program='' pins='' pypi npm
    case $name in
        postgresql-17 | postgresql-18) once complete from_conda "${name/-/=}" ;;
        # conda-forge has no build of it.
        postgresql-19) once version debian_postgres 19 ;;
        mariadb-11) once version debian_mariadb trixie ;;
        mysql*)
            once version mysql
            cmp -s "$here/install/mysqld.sh" "$dir/quick/mysqld" ||
                install -m 755 "$here/install/mysqld.sh" "$dir/quick/mysqld" ;;
        presets) once complete presets ;;
        # The extra `server` brings the dependencies of all of Amazon's services. S3 needs only these.
        moto) program=bin/moto_server; once complete from_pypi "$dir" 'moto[s3]==5.2.7' flask flask-cors ;;
        # This S3 refuses to overwrite an object, but ignores all other conditions.
        localbucket) program=bin/localbucket; once complete from_pypi "$dir" localbucket==1.2.1 ;;
        # This S3 ignores all conditions.
        s3rver) program=node_modules/.bin/s3rver; once complete from_npm "$dir" s3rver@3.7.1 ;;
        azurite) program=node_modules/.bin/azurite-blob; once complete from_npm "$dir" azurite@3.38.0 ;;
        # For tests/drivers. The drivers for Java and PHP are in the group `ci`.
        drivers)
            pypi=(sqlalchemy==2.1.11 psycopg==3.3.11 psycopg2-binary==2.9.13 asyncpg==0.32.0
                'pymysql[rsa]==1.2.4' psycopg-pool==3.3.4 django==5.2.20 mysql-connector-python==26.10.0)
            npm=(pg@8.23.1 mysql2@3.27.0 knex@3.3.0)
            pins="${pypi[*]} ${npm[*]}"
            once complete drivers ;;
        cloud-init) once complete cloud_init ;;
        patroni) once haproxy.cfg patroni_example ;;
        patroni-program)
            # Its folder is inside that of `patroni`, whose installation would remove it.
            recipe patroni >/dev/null
            dir=/var/cache/trine-patroni/venv program=bin
            once bin/patroni patroni_program ;;
        cargo-nextest) conda_tool 0.9 ;;
        actionlint) conda_tool 1.7 ;;
        helm) conda_tool 4 kubernetes-helm ;;
        mdbook) conda_tool 0.5 ;;
        terraform) conda_tool 1 ;;
    esac
    echo "$dir${program:+/$program}"
}

mysql() {
    case $name in
        mysql) debian_mysql sid ;;
        *) from_conda mysql-{server,client}="${name#mysql-}" ;;
    esac
    # quick/ has the same programs, but its mysqld creates empty data faster (install/mysqld.sh).
    mkdir quick
    mkdir -m 1777 made
    ln -s "$dir"/bin/* quick/
    rm quick/mysqld
    record_version mysqld --no-defaults
}

presets() {
    from_conda mongodb valkey-server
    from_pypi python pymongo
    from_npm mongosh mongosh@2.14.4
    ln -sf "$dir/mongosh/node_modules/.bin/mongosh" bin/
}

drivers() {
    from_pypi "$dir" "${pypi[@]}"
    from_npm "$dir" "${npm[@]}"
}

# If it were installed, cloud-init would run at this machine's next boot.
cloud_init() {
    from_pypi "$dir" configobj jinja2 jsonpatch 'jsonschema<4.18' oauthlib pyyaml requests
    # Newer releases have the code in a package of its own.
    from_own_suite . cloud-init-base cloud-init
    cp -r usr/lib/python3/dist-packages/cloudinit lib/python3*/site-packages/
}

patroni_example() {
    from_own_suite files patroni
    mv files/usr/share/doc/patroni/examples/haproxy.cfg .
    rm -r files ./*.deb
}

# Debian's Patroni is too old for quorum commits. The user postgres must be able to run this Python.
patroni_program() {
    /usr/bin/python3 -m venv --without-pip "$dir"
    python3 -m pip --python "$dir/bin/python" install --quiet --disable-pip-version-check \
        'patroni[etcd3,psycopg2-binary]==4.*'
}

among() { [[ " ${*:2} " == *" $1 "* ]]; }
chosen_groups=() chosen_recipes=()
for name in "${@:-}"; do
    if ! among "$name" "${groups[@]}" "${databases[@]}" "${others[@]}" "${tools[@]}"; then
        printf '%s\n' "error: ${name:+$name is unknown: }choose from these names" "  groups: ${groups[*]}" \
            "  databases: ${databases[*]}" "  other programs: ${others[*]}" "  tools: ${tools[*]}" >&2
        exit 2
    fi
    if among "$name" "${groups[@]}"; then chosen_groups+=("$name"); fi
    if among "$name" "${databases[@]}" "${others[@]}" "${tools[@]}"; then chosen_recipes+=("$name"); fi
done
bash "$here/install/packages.sh" "${chosen_groups[@]}" >&2
for name in "${chosen_recipes[@]}"; do recipe "$name"; done
