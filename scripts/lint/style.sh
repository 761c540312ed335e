#!/usr/bin/env bash
# Refuses two public types with the same name in the workspace,
# lines of more than 110 columns, upward imports in the agent, and broken links.
set -euo pipefail
cd "$(dirname "$0")/../.."
# mawk always counts bytes. So each awk counts bytes here, and leaves out the continuation bytes of UTF-8.
export LC_ALL=C
width='function width(line) { gsub(/[\200-\277]/, "", line); return length(line) }'

sources=(crates/*/src sim/src tests/{,history/}src bench/src)
twice=$(grep -rhoE '^ *pub (struct|enum|trait|type|union) [A-Za-z0-9_]+' --include='*.rs' "${sources[@]}" |
    awk '{print $NF}' | sort | uniq -d)
if [ -n "$twice" ]; then
    echo "error: several public types have the same name; rename all but one:" >&2
    for name in $twice; do
        grep -rnE "^ *pub (struct|enum|trait|type|union) $name\b" --include='*.rs' "${sources[@]}" >&2
    done
    exit 1
fi

# rustfmt does not break long strings and comments. Raw strings and those of JSON can't be broken.
code=$(git ls-files '*.rs' '*.sh' Makefile .ci contrib ':!*.json' |
    xargs awk "$width"' width($0) > 110 && !/r#"/ { print FILENAME ":" FNR }')
# In Markdown, only prose counts: no code, tables, headings, single words, generated pages or results.
prose=$(git ls-files '*.md' ':!bench/results' ':!*/'{commands,messages,metrics}.md |
    xargs awk "$width"'
    FNR == 1 { fenced = paragraph = 0 }
    /^ *(```|~~~)/ { fenced = !fenced }
    fenced || /^ *($|[|<]|#+ |```|~~~)/ || (!paragraph && /^    /) { paragraph = 0; next }
    { paragraph = 1 }
    width($0) > 110 && NF > 1 { print FILENAME ":" FNR }')
long=$(printf '%s\n' "$code" "$prose" | sed '/^$/d')
if [ -n "$long" ]; then
    echo "error: these lines have more than 110 columns:" >&2
    echo "$long" >&2
    exit 1
fi

# The agent's imports point down, and no feature replicates or fences. Tests may use a whole node.
upward=$(git ls-files crates/agent/src/{failover,features,shared} | grep -v /tests.rs | xargs awk '
    /^mod tests \{/ { nextfile }
    /crate::runtime/ || FILENAME !~ /\/failover\// && /crate::failover|dyn (Fencing|Replication)/ ||
        FILENAME ~ /\/shared\// && /crate::features/ { print FILENAME ":" FNR }')
if [ -n "$upward" ]; then
    echo "error: these lines use a higher layer of the agent (docs/internals/architecture.md):" >&2
    echo "$upward" >&2
    exit 1
fi

python3 scripts/lint/links.py

# The program that the unit starts need not be installed here.
if command -v systemd-analyze >/dev/null; then
    found=$(systemd-analyze verify --man=no contrib/trine.service 2>&1 | grep -F trine.service |
        grep -v ' is not executable: ' || true)
    if [ -n "$found" ]; then
        echo "error: systemd-analyze verify finds mistakes in contrib/trine.service:" >&2
        echo "$found" >&2
        exit 1
    fi
fi
