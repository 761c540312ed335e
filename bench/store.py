"""Measures base backups and restores beside pgBackRest, clones, and what the shipping of the log costs.

Both tools write to a directory on the same disk, with zstd and encryption. pgBackRest has two processes,
and works on a server that was restored from the store, so both have the same pages.

Needs root. Usage: python3 store.py TRINE [SCALE [ROUNDS]]    (pgbench's scale 130 is 2 GB)
"""

import os
import sys
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path

from cluster import Cluster, print_row, run, workspace

BIN = max(Path("/usr/lib/postgresql").glob("*/bin"), key=lambda path: float(path.parent.name))
AS_POSTGRES = ["setpriv", "--reuid=postgres", "--regid=postgres", "--clear-groups"]
QUERY = "select abalance from pgbench_accounts where aid = 77777"
LOAD_SECONDS = 60
agents: list[int] = []


def agent_seconds() -> list[float]:
    stats = (Path(f"/proc/{pid}/stat").read_text().split() for pid in agents)
    return [(int(stat[13]) + int(stat[14])) / os.sysconf("SC_CLK_TCK") for stat in stats]


def print_memory(when: str) -> None:
    peaks = (Path(f"/proc/{pid}/status").read_text().split("VmHWM:")[1].split()[0] for pid in agents)
    print(f"Peak memory of the agents {when}, MiB:", *(int(peak) >> 10 for peak in peaks))


@contextmanager
def measure(name: str, folder: str | Path, *, with_agents: bool = False) -> Iterator[None]:
    def megabytes() -> float:
        """The space on the disk: the files of a clone are sparse, and are also seen through their mount."""
        return int(run("du", "-sxB1", folder).split()[0]) / 1e6

    def processor_seconds() -> float:
        return sum(os.times()[:4]) + (sum(agent_seconds()) if with_agents else 0)

    os.sync()
    size, used, began = megabytes(), processor_seconds(), time.monotonic()
    yield
    figures = time.monotonic() - began, processor_seconds() - used, megabytes() - size
    print_row(name, *(f"{figure:.1f}" for figure in figures))


def restore(cluster: Cluster) -> None:
    source = ["--from", str(Path.cwd() / "store"), "--key-file", "c/ca/store.key"]
    run(cluster.program, "restore", *source, "--config", cluster.folder / "n1/trine.toml")


def clone_and_restore(parent: Cluster) -> None:
    """Both have the same result: a cluster of one node that answers."""
    clone, one = Cluster(parent.program, "clone"), Cluster(parent.program, "one")
    run("mkdir", "clone", "one")
    with measure("trine: clone, to the first query", "clone"):
        run("psql", "-XAtc", QUERY, clone.clone(parent))
    clone.down("--wipe")
    with measure("trine: restore into one node, to the first query", "one"):
        one.init(["127.0.0.9"])
        restore(one)
        one.start_node("n1")
        uri = f"postgresql://app:{one.password()}@127.0.0.9:6432/app"
        one.wait(lambda: run("psql", "-XAtc", QUERY, uri), every=0.05)
    one.down()
    run("rm", "-r", "one")


@contextmanager
def plain_server(data: Path, repo: Path) -> Iterator[None]:
    (data / "pg_hba.conf").write_text("local all all trust\n")
    pg_ctl = [*AS_POSTGRES, f"{BIN}/pg_ctl", f"-D{data}"]
    run(*pg_ctl, "-l", repo / "log", "-o", f"-p 6999 -k {repo} -c listen_addresses=", "start")
    try:
        yield
    finally:
        run(*pg_ctl, "-m", "immediate", "stop")


def backups(cluster: Cluster, uri: str, scale: int, rounds: int) -> None:
    [stored], repo, target = Path("store").glob("*/data"), Path.cwd() / "repo", Path.cwd() / "target"
    print("\n| | seconds | processor seconds | MB written |\n|---|---:|---:|---:|")
    for _ in range(rounds):
        with measure("trine: full", stored, with_agents=True):
            cluster.trine("backup", "--full")
    for _ in range(rounds):
        clone_and_restore(cluster)
    new = Cluster(cluster.program, "new")
    for _ in range(rounds):
        run("rm", "-rf", "new")
        new.init([f"127.0.0.{n}" for n in (1, 2, 3)])
        with measure("trine: restore, with recovery", "new"):
            restore(new)
    os.environ["PGBACKREST_REPO1_CIPHER_PASS"] = "measurement"
    pgbackrest = [*AS_POSTGRES, "pgbackrest", "--stanza=s", f"--repo1-path={repo}", f"--lock-path={repo}"]
    pgbackrest += ["--log-level-file=off", "--repo1-cipher-type=aes-256-cbc"]
    data = new.folder / "n1/data"
    source = [f"--pg1-path={data}", "--pg1-port=6999", f"--pg1-socket-path={repo}", "--pg1-user=trine"]
    backup = [*pgbackrest, *source, "--process-max=2", "--compress-type=zst", "--start-fast"]
    backup += ["--no-archive-check", "--repo1-bundle", "--repo1-retention-full=9", "backup"]
    rows = f"select abs(hashint4(g)) % {scale * 100_000} from generate_series(1, {scale * 200}) g"
    scattered = f"update pgbench_accounts set abalance = abalance + 1 where aid in ({rows})"
    run("install", "-d", "-o", "postgres", repo)
    with plain_server(data, repo):
        run(*pgbackrest, *source, "stanza-create")
        for _ in range(rounds):
            with measure("pgBackRest: full", repo):
                run(*backup, "--type=full")
        for _ in range(rounds):
            run("rm", "-rf", target)
            run("install", "-d", "-m700", "-o", "postgres", target)
            with measure("pgBackRest: restore, without recovery", target):
                run(*pgbackrest, f"--pg1-path={target}", "--process-max=2", "restore")
        run("psql", "-Xc", scattered, uri)
        cluster.trine("sql", input="checkpoint")
        run("psql", "-X", "-h", repo, "-p6999", "-Utrine", "app", "-c", scattered, "-c", "checkpoint")
        with measure("trine: increment", stored, with_agents=True):
            cluster.trine("backup")
        with measure("pgBackRest: increment", repo):
            run(*backup, "--type=incr")


def shipping(cluster: Cluster, uri: str) -> None:
    # Each transaction is one statement, so that two processors reach the rate.
    Path("insert.sql").write_text("insert into pgbench_history values (1, 1, :client_id, 1, now())\n")
    options = ["-n", "-Mprepared", "-finsert.sql", "-c32", "-R2000", f"-T{LOAD_SECONDS}"]
    shipper, before, behind = cluster.status()["store"]["shipper"], agent_seconds(), []
    with ThreadPoolExecutor() as pool:
        load = pool.submit(run, BIN / "pgbench", *options, uri)
        # The status costs the agent that is asked. This is the primary's, unless the primary has changed.
        while not load.done():
            behind.append(cluster.status()["store"]["behind_seconds"])
            time.sleep(0.23)
    behind.sort()
    rate, count = float(load.result().split("tps = ")[1].split()[0]), len(behind)
    print(
        f"\nAt {rate:.0f} transactions a second, the store is behind by {behind[count // 2]:.2f} s (median), "
        f"{behind[int(count * 0.99) - 1]:.2f} s (p99), {behind[-1]:.2f} s (worst of {count})."
    )
    shares = (f"{100 * (b - a) / LOAD_SECONDS:.1f}" for a, b in zip(before, agent_seconds(), strict=True))
    print(f"Percent of a processor for the agents of n1, n2 and n3 ({shipper} ships):", *shares)


def main(program: str, scale: str = "130", rounds: str = "3") -> None:
    with workspace() as work:
        os.mkdir("store")
        cluster = Cluster(program)
        uri = cluster.up(f"store.url={work}/store", "store.backup_mb_s=100000")
        agents.extend(node["agent_pid"] for node in cluster.status()["nodes"])
        print_memory("at the start")
        run(BIN / "pgbench", "-iq", "-IdtGvp", f"-s{scale}", uri)
        cluster.trine("sql", input="checkpoint")
        cluster.trine("backup", "--full")
        backups(cluster, uri, int(scale), int(rounds))
        print_memory("after the backups")
        shipping(cluster, uri)
        print_memory("at the end")


main(os.path.abspath(sys.argv[1]), *sys.argv[2:])
