#!/usr/bin/env python3
"""Measures a move against a dump that is piped into the same cluster, and the pause of its promotion.

Needs a user other than root, the database's programs on the path, and ten times the data's size in TMPDIR.
Usage: bench/move.py TRINE postgres|mariadb [MEGABYTES [SMALL_TABLES]]
"""

import json
import os
import shlex
import signal
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

from cluster import Cluster, run, wait, workspace

LARGE_TABLES = 5
ROW_BYTES = 1000


@dataclass
class Source:
    """Commands and statements. A row has 30 hashes, and a second index."""

    create: str
    serve: str
    client: str
    rows: str
    settle: str
    follow: str
    close: str
    dump: str


SOURCES = {
    "postgres": Source(
        create="initdb -N -U postgres -E UTF8 old",
        serve="postgres -D old -h 127.0.0.1 -p 5599 -k . --wal_level=logical",
        client="psql -Xq -v ON_ERROR_STOP=1 -h 127.0.0.1 -p 5599 -U postgres",
        rows="generate_series(1, {}) seq",
        settle="vacuum analyze; checkpoint",
        follow="postgresql://postgres@127.0.0.1:5599 --logical",
        close="alter database shop set default_transaction_read_only = on",
        dump="pg_dump -h 127.0.0.1 -p 5599 -U postgres shop",
    ),
    "mariadb": Source(
        create="mariadb-install-db --no-defaults --datadir=$PWD/old --auth-root-authentication-method=normal",
        serve="mariadbd --no-defaults --datadir=$PWD/old --socket=socket --bind-address=127.0.0.1 "
        "--port=5599 --log-bin --binlog-format=ROW",
        client="mariadb -h 127.0.0.1 -P 5599 -u root --init-command='set sql_log_bin = 0'",
        rows="seq_1_to_{}",
        settle="flush tables",
        follow="mysql://root@127.0.0.1:5599",
        close="set global read_only = on",
        dump="mariadb-dump --single-transaction -h 127.0.0.1 -P 5599 -u root shop",
    ),
}


def shell(command: str, text: str = "") -> str:
    return run("bash", "-o", "pipefail", "-c", command, input=text)


@contextmanager
def running(command: str) -> Iterator[None]:
    with subprocess.Popen(f"exec {command} >>log 2>&1", shell=True) as process:
        try:
            yield
        finally:
            process.send_signal(signal.SIGINT if command.startswith("postgres") else signal.SIGTERM)


def timed(work: Callable[[], object]) -> float:
    began = time.monotonic()
    work()
    return round(time.monotonic() - began, 1)


def worker_megabytes(agents: list[int]) -> int:
    """The highest resident memory of the process that copies and compares."""
    lists = (path.read_text() for pid in agents for path in Path(f"/proc/{pid}/task").glob("*/children"))
    children = [Path("/proc", child) for text in lists for child in text.split()]
    worker = next(child for child in children if "follow-server" in (child / "cmdline").read_text())
    return int((worker / "status").read_text().split("VmHWM:")[1].split()[0]) // 1000


def measure(cluster: Cluster, source: Source, megabytes: int, tables: int) -> dict[str, float]:
    def status(*keys: str) -> object:
        found = cluster.status()
        for key in keys:
            found = (found or {}).get(key)
        return found

    shell(source.create)
    with running(source.serve):
        wait(lambda: shell(source.client, "create database shop; select 1"))
        counts = [megabytes * 1_000_000 // ROW_BYTES // LARGE_TABLES] * LARGE_TABLES + [10] * tables
        script = (
            f"create table t{n} (id serial primary key, k int, body text); insert into t{n} (k, body) select "
            f"seq % 9973, repeat(md5(concat(seq)), 30) from {source.rows.format(count)}; "
            f"create index k{n} on t{n} (k);"
            for n, count in enumerate(counts)
        )
        shell(f"{source.client} shop", "\n".join([*script, source.settle]))
        shared = ["--set=engine.machine_percent=0", "--set=timing.profile=wan"]
        cluster.init([f"127.0.9.{n}" for n in (1, 2, 3)], *shared, "--follow", *source.follow.split())
        for name in ("n1", "n2", "n3"):
            cluster.start_node(name)
        wait(lambda: status("site", "comparison"), 1)
        figures = {
            "copy_s": timed(lambda: wait(lambda: status("site", "lag_seconds") is not None, 1)),
            "comparison_s": timed(lambda: wait(lambda: status("site", "comparison", "is_complete"), 1)),
            "worker_mb": worker_megabytes([agent.pid for agent in cluster.agents]),
            "estimate_s": int(str(status("site", "comparison", "pause_ms"))) / 1000,
        }
        shell(source.client, source.close)
        figures["pause_s"] = timed(lambda: cluster.trine("promote", "--wait", "1m"))
        wait(lambda: status("site") is None)
        trine, primary = shlex.quote(cluster.program), f"--config new/{status('primary')}/trine.toml"
        shell(f"{trine} sql {primary}", "drop database shop")
        figures["dump_s"] = timed(lambda: shell(f"{source.dump} | {trine} import - {primary}"))
        figures["ratio"] = round((figures["copy_s"] + figures["comparison_s"]) / figures["dump_s"], 2)
        return figures


def main(trine: str, engine: str, megabytes: str = "5000", tables: str = "0") -> None:
    with workspace():
        print(json.dumps(measure(Cluster(trine, "new"), SOURCES[engine], int(megabytes), int(tables))))


if __name__ == "__main__":
    if not 3 <= len(sys.argv) <= 5:
        sys.exit(__doc__)
    main(os.path.abspath(sys.argv[1]), *sys.argv[2:])
