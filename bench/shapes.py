"""Times the commands on databases of unusual shapes, and the longest wait of a writer during each.

Needs root. Usage: unshare -n python3 shapes.py TRINE postgres|mariadb [--shape NAME ...]
"""

import asyncio
import subprocess
import time
from collections.abc import Callable
from contextlib import suppress
from itertools import pairwise
from pathlib import Path

from cluster import WRITER_PORT, Cluster, argument_parser, print_row, run, workspace
from wire import Address, ServerError, connect

LONG = ("--timeout", "3600")
TABLE = "create table {} (id int primary key, body text); insert into {} values (1, 'a');"


def script(shape: str, engine: str) -> str:
    """The statements that give the empty database `app` this shape."""
    is_postgres = engine == "postgres"
    use = "\\connect {}\n" if is_postgres else "use {};\n"
    if shape == "tables":
        return use.format("app") + "\n".join(TABLE.format(f"t{n}", f"t{n}") for n in range(10_000))
    if shape == "databases":
        each = (f"create database d{n};\n{use.format(f'd{n}')}{TABLE.format('t', 't')}\n" for n in range(200))
        return "".join(each)
    if shape == "rows":
        kind, random = ("text", "random()::text") if is_postgres else ("longtext", "rand()")
        row = f"insert into wide values (repeat(md5({random}), 320000));"
        table = f"create table wide (body {kind});"
        uncompressed = "alter table wide alter body set storage external;" if is_postgres else ""
        return use.format("app") + table + uncompressed + row * 30
    return use.format("app") + TABLE.format("t", "t")


def steps(cluster: Cluster) -> dict[str, Callable[[], object]]:
    def ignoring_findings(*arguments: str) -> None:
        subprocess.run([cluster.program, *arguments, *cluster.target], capture_output=True, check=False)

    def failover() -> None:
        lost = cluster.nodes("primary")[0]["name"]
        cluster.trine("local", "kill-node", lost)
        cluster.wait(lambda: cluster.status().get("primary") not in (None, lost), 0.1)
        cluster.trine("local", "start-node", lost)
        cluster.wait_healthy()

    def rebuild() -> None:
        cluster.trine("node", "rebuild", cluster.nodes("standby")[0]["name"], *LONG)

    def restore() -> None:
        new = Cluster(cluster.program, "restored")
        new.init(["127.0.0.9"], "--engine", cluster.status()["engine"])
        source = ["--from", str(Path.cwd() / "store"), "--key-file", "c/ca/store.key"]
        run(cluster.program, "restore", *source, "--config", new.folder / "n1/trine.toml")

    return {
        "idle for 5 s": lambda: time.sleep(5),
        "status": cluster.status,
        "doctor": lambda: ignoring_findings("doctor"),
        "top": lambda: cluster.ask("top"),
        "database list": lambda: cluster.trine("database", "list"),
        "events": lambda: cluster.trine("events", "--after=0"),
        "backup list": lambda: cluster.trine("backup", "list"),
        "verify": lambda: cluster.trine("verify", *LONG),
        "backup --full": lambda: cluster.trine("backup", "--full"),
        "backup": lambda: cluster.trine("backup"),
        "backup verify": lambda: cluster.trine("backup", "verify"),
        "switchover": lambda: cluster.trine("switchover", *LONG),
        "a killed primary, until healthy": failover,
        "node rebuild": rebuild,
        "restore": restore,
    }


async def write(address: Address, commits: list[float]) -> None:
    while True:
        with suppress(OSError, EOFError, ServerError):
            async with connect(address) as client:
                while True:
                    await client.query("update beat set n = n + 1")
                    commits.append(time.monotonic())
                    await asyncio.sleep(0.02)
        await asyncio.sleep(0.02)


async def measure(cluster: Cluster, engine: str, shape: str) -> None:
    primary = cluster.nodes("primary")[0]["name"]
    text = script(shape, engine)
    run(cluster.program, "sql", f"--dir={cluster.folder}/{primary}", input=text)
    hosts = [node["address"] for node in cluster.status()["nodes"]]
    addresses = [Address(engine, host, WRITER_PORT, cluster.password()) for host in hosts]
    async with connect(addresses[0]) as client:
        await client.query("create table beat (id int primary key, n int)")
        await client.query("insert into beat values (1, 0)")
    commits: list[float] = []
    writers = [asyncio.create_task(write(address, commits)) for address in addresses]
    for _ in range(365 if shape == "year" else 0):
        await asyncio.to_thread(cluster.trine, "backup")
    for name, step in steps(cluster).items():
        await asyncio.to_thread(cluster.wait_healthy)
        began = time.monotonic()
        try:
            await asyncio.to_thread(step)
        except OSError as error:
            print_row(shape, name, f"failed after {time.monotonic() - began:.2f}", str(error).strip())
            continue
        times = [began, *(at for at in commits if at > began), time.monotonic()]
        wait = max(later - earlier for earlier, later in pairwise(times))
        print_row(shape, name, f"{times[-1] - began:.2f}", f"{wait:.2f}")
    for writer in writers:
        writer.cancel()


if __name__ == "__main__":
    shapes = ["small", "tables", "databases", "rows", "year"]
    parser = argument_parser(__doc__)
    parser.add_argument("--shape", action="append", choices=shapes)
    args = parser.parse_args()
    print_row("shape", "step", "it takes, s", "longest wait of the writers, s")
    print("|---|---|---:|---:|")
    for chosen in args.shape or shapes:
        with workspace(keep=args.keep) as work:
            (work / "store").mkdir()
            started = Cluster(args.trine)
            started.up(f"store.url=file://{work}/store", *args.set, engine=args.engine)
            asyncio.run(measure(started, args.engine, chosen))
