#!/usr/bin/env bash
# Lints shell, Python, JavaScript and TypeScript, and checks the types of what is not a test. The files in
# lint/exempt.txt are older than this check, and are left out. A tool is installed when a file needs it.
# Also lints the workflows and the chart, and builds the manual.
set -euo pipefail
cd "$(dirname "$0")/../.."

# Sets `files` to the new files with these patterns, and `sources` to those that are not tests.
select_new() {
    mapfile -t files < <(git ls-files --cached --others --exclude-standard -- "$@" |
        grep -vxFf scripts/lint/exempt.txt -f <(git ls-files --deleted))
    mapfile -t sources < <(printf '%s\n' "${files[@]}" | grep -vE '^$|(^|/)(tests/|test_)|\.test\.')
    [ ${#files[@]} -gt 0 ]
}

failed=0
if select_new '*.sh'; then
    bash scripts/install.sh lint
    shellcheck --external-sources "${files[@]}" || failed=1
fi

if select_new '*.py'; then
    venv=${XDG_CACHE_HOME:-$HOME/.cache}/trine/lint
    [ -x "$venv/bin/pip" ] || python3 -m venv "$venv"
    "$venv/bin/pip" install --quiet --disable-pip-version-check -r scripts/lint/requirements.txt
    "$venv/bin/ruff" check --quiet --no-cache "${files[@]}" || failed=1
    [ ${#sources[@]} -eq 0 ] ||
        "$venv/bin/mypy" --strict --follow-imports=silent --cache-dir="$venv/cache" "${sources[@]}" ||
        failed=1
fi

if select_new '*.'{js,mjs,cjs,jsx,ts,mts,cts,tsx} ':!crates/console/dist'; then
    bash scripts/install.sh lint
    modules=scripts/lint/node_modules
    [ "$modules/.package-lock.json" -nt scripts/lint/package-lock.json ] ||
        npm ci --prefix scripts/lint --no-audit --no-fund --loglevel=error
    "$modules/.bin/eslint" --config scripts/lint/eslint.config.mjs --max-warnings 0 "${files[@]}" || failed=1
    # console.sh checks the types of the console's own sources.
    mapfile -t sources < <(printf '%s\n' "${sources[@]}" | grep -vE '^$|^crates/console/web/src/')
    if [ ${#sources[@]} -gt 0 ]; then
        errors=$("$modules/.bin/tsc" --noEmit --strict --allowJs --checkJs --skipLibCheck --module nodenext \
            --typeRoots "$modules/@types" --types node "${sources[@]}") || [ -n "$errors" ]
        # tsc also reports on the older files that the new ones import.
        if grep -f <(printf '^%s\n' error "${sources[@]}") <<<"$errors"; then failed=1; fi
    fi
fi

# Exit code 3 means that a tool of conda-forge is missing. Only CI must have it.
with_conda_tool() {
    local status=0
    "${@:2}" || status=$?
    if [ "$status" -eq 3 ] && [ -z "${CI:-}" ]; then
        echo "NOT CHECKED: $1"
    elif [ "$status" -ne 0 ]; then
        failed=1
    fi
}
with_conda_tool "the chart" bash scripts/lint/chart.sh
with_conda_tool "the manual" bash scripts/build/docs.sh
# shellcheck disable=SC2016 # The inner shell expands the variable.
with_conda_tool "the workflows" bash -c \
    'actionlint=$(bash scripts/install.sh actionlint) || exit; "$actionlint" || exit 1'
exit "$failed"
