#!/usr/bin/env bash
# Installs the drivers for Python and Node.js that the programs in tests/drivers use. Those for Java and PHP
# come from `install.sh ci`.
set -euo pipefail
dir=/var/cache/trine-drivers
pypi=(sqlalchemy==2.1.10 psycopg==3.3.11 psycopg2-binary==2.9.13 asyncpg==0.32.0 'pymysql[rsa]==1.2.4'
    psycopg-pool==3.3.4 django==5.2.20 mysql-connector-python==26.10.0)
npm=(pg@8.23.1 mysql2@3.27.0 knex@3.1.0)

if grep -sqxF "${pypi[*]} ${npm[*]}" "$dir/complete"; then exit 0; fi
python3 -m venv --clear "$dir"
"$dir/bin/pip" install --quiet --disable-pip-version-check "${pypi[@]}"
npm install --prefix "$dir" --ignore-scripts --no-audit --no-fund --loglevel=error "${npm[@]}"
echo "${pypi[*]} ${npm[*]}" >"$dir/complete"
