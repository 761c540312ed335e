"""Measures the time from `trine clone` to the first answer, for SQLite on a volume of 1 GiB.

store.py has the same for PostgreSQL. Needs root. Usage: python3 clone.py TRINE [ROUNDS]
"""

import os
import sys
import time

from cluster import Cluster, run, workspace

FILL = """insert into t (bytes) select randomblob(1000) from (with recursive n(i) as
    (select 1 union all select i + 1 from n where i < 16384) select i from n)"""


def query(uri: str, statement: str) -> str:
    return run("curl", "--silent", "--show-error", "--fail", uri, "--data", statement)


def main(program: str, rounds: str = "9") -> None:
    with workspace() as work:
        os.mkdir("store")
        parent, clone = Cluster(program, "parent"), Cluster(program, "clone")
        uri = parent.up("preset=sqlite", f"store.url={work}/store", engine="volume")
        for statement in ["create table t (id integer primary key, bytes blob)", *[FILL] * 64]:
            query(uri, statement)
        print(parent.trine("backup"))
        for number in range(1, int(rounds) + 1):
            os.sync()
            began = time.monotonic()
            answer = query(clone.clone(parent), "select length(bytes) from t where id = 777777")
            assert "1000" in answer, answer
            print(f"Round {number}: the first answer after {time.monotonic() - began:.2f} s", flush=True)
            clone.down("--wipe")


main(os.path.abspath(sys.argv[1]), *sys.argv[2:])
