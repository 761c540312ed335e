#!/usr/bin/env bash
# Builds with optimization and runs trine-torture with the arguments (see `trine-torture --help`).
# --record keeps the table, the picture and the numbers in bench/results/.
# VERSION names a version in tests/lists/versions.txt, such as postgresql-19.
set -euo pipefail
cd "$(dirname "$0")/../.."

arguments=()
for a in "$@"; do
    if [ "$a" = --record ]; then arguments+=(--out bench/results); else arguments+=("$a"); fi
done

needed=(tests)
case " $* " in
    *[\ =]mysql\ *) needed+=(mysql) ;;
    *[\ =]firebird\ * | *-docker\ *) needed=(ci) ;;
esac
bash scripts/install.sh "${needed[@]}" >/dev/null
if [[ ${VERSION:-} = *-* ]]; then
    folder=$(bash scripts/install.sh "$VERSION")
    export PATH=$folder/bin:$PATH TRINE_TEST_MYSQL=$folder MY_BASEDIR_VERSION=$folder
fi
cargo build --release --workspace --bin=trine{,-client,-torture}
exec bash scripts/hosts/as-root.sh "${CARGO_TARGET_DIR:-target}/release/trine-torture" "${arguments[@]}"
