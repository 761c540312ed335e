"""Leads a cluster of PostgreSQL through a day of work at one size, under writes. Prints a row for each step.

Needs root, psycopg2, and PostgreSQL 17 and 18 from scripts/install.sh. The disk needs about six
times the data. Usage: unshare -n python3 day.py TRINE GIB
"""

import itertools
import os
import sys
import threading
import time
from collections.abc import Iterator
from contextlib import closing, contextmanager, suppress
from pathlib import Path
from typing import Any

import psycopg2  # type: ignore[import-untyped]
from cluster import Cluster, run, workspace

TRINE, GIB = os.path.abspath(sys.argv[1]), float(sys.argv[2])
PROGRAMS = "/var/cache/trine-postgresql-17/bin"
LONG = ["--timeout", "86400"]
# Four of these rows fill a page. They compress well, which spares the disk of the store.
ROWS = int(GIB * 2**30 / 2048)
ROW = "repeat(' ', 900) || (select string_agg(md5(n || '-' || i), '') from generate_series(1, 2) i)::char(64)"
acknowledged: list[tuple[int, float]] = []


def has_caught_up() -> bool:
    status = cluster.status()
    return status.get("health") == "healthy" and all((n["lag_bytes"] or 0) < 2**24 for n in status["nodes"])


def sql(statement: str) -> Any:
    with closing(psycopg2.connect(uri)) as connection:
        connection.autocommit = True
        cursor = connection.cursor()
        cursor.execute(statement)
        return cursor.fetchall() if cursor.description else None


def write() -> None:
    """Commits a row every 10 ms, and connects again after each error."""
    ids = itertools.count()
    while True:
        with suppress(psycopg2.Error), closing(psycopg2.connect(uri)) as connection:
            connection.autocommit = True
            for row in ids:
                connection.cursor().execute("insert into ledger values (%s)", [row])
                acknowledged.append((row, time.monotonic()))
                time.sleep(0.01)
        time.sleep(0.01)


def own_memory_mib(pid: int) -> int:
    """Without the pages of the program's file."""
    with suppress(OSError, IndexError):
        return int(Path(f"/proc/{pid}/status").read_text().split("RssAnon:")[1].split()[0]) >> 10
    return 0


@contextmanager
def step(name: str) -> Iterator[None]:
    began, first, most, ended = time.monotonic(), len(acknowledged) - 1, [0], threading.Event()

    def watch_memory() -> None:
        while not ended.wait(0.2):
            for comm in Path("/proc").glob("[0-9]*/cmdline"):
                with suppress(OSError):
                    if f"agent\0--config\0{os.getcwd()}/c/".encode() in comm.read_bytes():
                        most[0] = max(most[0], own_memory_mib(int(comm.parent.name)))

    threading.Thread(target=watch_memory, daemon=True).start()
    yield
    cluster.wait(has_caught_up)
    took = time.monotonic() - began
    ended.set()
    times = [at for _, at in acknowledged[first:]] + [time.monotonic()]
    pause = max(after - before for before, after in itertools.pairwise(times))
    print(f"| {name} | {took:.0f} s | {pause:.1f} s | {most[0]} MiB |", flush=True)


def standby() -> str:
    return str(next(node["name"] for node in cluster.status()["nodes"] if node["role"] == "standby"))


def live() -> None:
    print(f"| {GIB:g} GiB | takes | longest pause | an agent's own memory |\n|---|---:|---:|---:|")
    with step("bulk load"):
        sql("create table big (n int, body text); alter table big alter body set storage plain")
        for start in range(0, ROWS, 50_000):
            rows = f"generate_series({start}, {min(start + 50_000, ROWS) - 1}) n"
            sql(f"insert into big select n, repeat({ROW}, 2) from {rows}")
    with step("index"):
        sql("create index on big (n)")
    with step("backup"):
        cluster.trine("backup", "--full")
    with step("a standby is away while a tenth of the rows change"):
        away = standby()
        cluster.trine("local", "kill-node", away)
        sql(f"update big set n = n where n < {ROWS // 10}")
        cluster.trine("local", "start-node", away)
    with step("failover"):
        status = cluster.status()
        cluster.trine("local", "kill-node", status["primary"])
        sql_again("select")
        cluster.trine("local", "start-node", status["primary"])
    events = cluster.trine("events", "--after", "0")
    assert "needs a whole new copy" not in events, events
    with step("rebuild"):
        cluster.trine("node", "rebuild", standby(), *LONG)
    with step("restore"):
        place = ["--out", "restored", "--node", "r=127.0.0.9,zone=a", "--set", f"engine.bin_dir={PROGRAMS}"]
        run(TRINE, "restore", "--from", f"file://{os.getcwd()}/store", "--key-file", "store.key", *place)
        run("rm", "-r", "restored")
    with step("major upgrade, with its rehearsal and backup"):
        cluster.trine("upgrade", "--major", "18", "--yes", *LONG)
    written = {row for row, _ in acknowledged}
    lost = written - {row for (row,) in sql("select n from ledger")}
    assert not lost and sql("select count(*) from big") == [(ROWS,)], lost
    print(f"\nNone of {len(written)} commits was lost.", cluster.trine("availability"), sep="\n")


def sql_again(statement: str) -> None:
    while True:
        with suppress(psycopg2.Error):
            sql(statement)
            return
        time.sleep(0.1)


with workspace() as work:
    cluster = Cluster(TRINE)
    os.mkdir("store")
    run(TRINE, "store", "create-key", "store.key")
    settings = [f"store.url=file://{work}/store", f"store.key_file={work}/store.key"]
    settings += [f"engine.bin_dir={PROGRAMS}", "engine.machine_percent=100", "store.verify_every_h=0"]
    # Three nodes share one disk.
    settings += ["engine.parameters.max_wal_size=1GB"]
    try:
        uri = cluster.up(*settings)
        sql("create table ledger (n int primary key)")
        threading.Thread(target=write, daemon=True).start()
        time.sleep(1)
        live()
    except BaseException:
        with suppress(OSError):
            print(cluster.trine("events"), file=sys.stderr)
        raise
