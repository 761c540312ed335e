"""Compares trine with Patroni, etcd and HAProxy, and with one bare PostgreSQL. patroni.sh starts it.

All clusters run at the same time and are measured in turn, so a slow minute slows them all.
"""

import itertools
import json
import os
import random
import subprocess
import sys
import threading
import time
from collections import defaultdict
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, suppress
from pathlib import Path
from statistics import median
from typing import Any

import psutil  # type: ignore[import-untyped]
import psycopg2  # type: ignore[import-untyped]

TRINE, WORK, ROUNDS = sys.argv[1], Path(sys.argv[2]), int(sys.argv[3])
FAULTS = ["switchover", "database killed", "node lost"]
ROW_IDS = itertools.count()
# Patroni raises lower times to these. The sync rule is that of trine.
FASTEST = {
    "ttl": 20,
    "loop_wait": 1,
    "retry_timeout": 3,
    "primary_start_timeout": 0,
    "synchronous_mode": "quorum",
    "synchronous_mode_strict": True,
}


def run(*command: str | Path) -> str:
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    if done.returncode != 0:
        raise OSError(f"{command[0]} has failed: {done.stderr}")
    return done.stdout.strip()


def spawn(*command: str | Path) -> subprocess.Popen[bytes]:
    with (WORK / "log").open("a") as log:
        return subprocess.Popen(command, user="postgres", stdout=log, stderr=log, start_new_session=True)


def wait(is_done: Callable[[], object]) -> None:
    for _ in range(400):
        with suppress(OSError):
            if is_done():
                return
        time.sleep(0.5)
    raise TimeoutError((WORK / "log").read_text()[-5000:])


def kill_database(data: Path) -> None:
    postmaster = psutil.Process(int((data / "postmaster.pid").read_text().split()[0]))
    for process in [postmaster, *postmaster.children()]:
        with suppress(psutil.NoSuchProcess):
            process.kill()


class Trine:
    def __init__(self) -> None:
        self.command("local", "up")
        self.uri: str = json.loads(self.command("endpoints", "--json"))["writer"]

    def command(self, *words: str) -> str:
        return run(TRINE, *words, "--dir", WORK / "trine")

    def is_healthy(self) -> bool:
        return bool(json.loads(self.command("status", "--json"))["health"] == "healthy")

    def cause(self, fault: str) -> str:
        primary: str = json.loads(self.command("status", "--json"))["primary"]
        if fault == "switchover":
            self.command("switchover")
        elif fault == "database killed":
            kill_database(WORK / "trine" / primary / "data")
        else:
            self.command("local", "kill-node", primary)
        return primary

    def start(self, node: str) -> None:
        self.command("local", "start-node", node)


class Patroni:
    """Each node has a member of etcd. One HAProxy, which never fails, stands before them."""

    def __init__(self, network: str, settings: dict[str, object], checks: str) -> None:
        self.nodes, self.settings = [f"{network}.{n}" for n in (1, 2, 3)], settings
        self.processes: dict[str, list[subprocess.Popen[bytes]]] = {}
        self.uri = f"postgresql://postgres:secret@{network}.9/postgres"
        for node in self.nodes:
            self.start(node)
        lines = [
            f"global\nmaxconn 100\nlisten writer\nbind {network}.9:5432\nmode tcp\noption httpchk",
            "timeout connect 4s\ntimeout client 1h\ntimeout server 1h\ntimeout check 5s",
            f"default-server {checks} on-marked-down shutdown-sessions",
            *(f"server {node} {node}:5432 check port 8008" for node in self.nodes),
        ]
        (WORK / f"{network}.cfg").write_text("\n".join(lines) + "\n")
        spawn("haproxy", "-f", f"{network}.cfg")

    def start(self, node: str) -> None:
        accounts = {"superuser": "postgres", "replication": "replicator"}
        config = {
            "scope": "bench",
            "name": node,
            "restapi": {"listen": f"{node}:8008", "connect_address": f"{node}:8008"},
            "etcd3": {"hosts": [f"{other}:2379" for other in self.nodes]},
            "bootstrap": {"dcs": self.settings, "initdb": ["data-checksums"]},
            "postgresql": {
                "listen": f"{node}:5432",
                "connect_address": f"{node}:5432",
                "data_dir": str(WORK / node),
                "pgpass": str(WORK / f"{node}.pgpass"),
                "use_pg_rewind": True,
                "parameters": {"unix_socket_directories": ""},
                "pg_hba": ["host all,replication all all scram-sha-256"],
                "authentication": {k: {"username": v, "password": "secret"} for k, v in accounts.items()},
            },
        }
        (WORK / f"{node}.yml").write_text(json.dumps(config))
        etcd = [f"--name={node}", "--initial-cluster", ",".join(f"{n}=http://{n}:2380" for n in self.nodes)]
        etcd += [f"--{kind}-client-urls=http://{node}:2379" for kind in ("listen", "advertise")]
        etcd += [f"--{kind}-peer-urls=http://{node}:2380" for kind in ("listen", "initial-advertise")]
        self.processes[node] = [spawn("etcd", *etcd), spawn("patroni", f"{node}.yml")]

    def ask(self, path: str, *more: str) -> str:
        return run("curl", "-fsS", "--noproxy", "*", f"http://{self.nodes[0]}:8008/{path}", *more)

    def members(self) -> Any:
        return json.loads(self.ask("cluster"))["members"]

    def is_healthy(self) -> bool:
        standby = ("quorum_standby" if self.settings else "replica", "streaming")
        states = sorted((member["role"], member.get("state")) for member in self.members())
        for node in self.nodes:
            run("pg_isready", "-h", node)
        return states == [("leader", "running"), standby, standby]

    def cause(self, fault: str) -> str:
        primary: str = next(member["name"] for member in self.members() if member["role"] == "leader")
        if fault == "switchover":
            self.ask("switchover", "-d", json.dumps({"leader": primary}))
            return primary
        for process in self.processes[primary] if fault == "node lost" else []:
            process.kill()
            process.wait()
        kill_database(WORK / primary)
        return primary


def write(uri: str, acknowledged: list[tuple[float, int]], stop: threading.Event) -> None:
    while not stop.wait(0.01):
        with suppress(psycopg2.Error), closing(psycopg2.connect(uri, connect_timeout=2)) as session:
            session.autocommit = True
            while not stop.wait(0.01):
                row = next(ROW_IDS)
                session.cursor().execute("insert into ledger values (%s)", [row])
                acknowledged.append((time.monotonic(), row))


def pause(cluster: Trine | Patroni, fault: str) -> tuple[float, int]:
    """Returns the longest time without an acknowledged row, and how many such rows are lost."""
    wait(cluster.is_healthy)
    acknowledged: list[tuple[float, int]] = []
    stop = threading.Event()
    with ThreadPoolExecutor(4) as pool:
        for _ in range(4):
            pool.submit(write, cluster.uri, acknowledged, stop)
        try:
            wait(lambda: acknowledged)
            # The fault must not always meet the timers in the same phase.
            time.sleep(random.uniform(1, 6))
            node, before = cluster.cause(fault), len(acknowledged)
            wait(lambda: len(acknowledged) > before + 400)
        finally:
            stop.set()
    if fault == "node lost":
        cluster.start(node)
    wait(cluster.is_healthy)
    found = set(map(int, run("psql", "-XAtc", "table ledger", cluster.uri).split()))
    longest = max(b[0] - a[0] for a, b in itertools.pairwise(sorted(acknowledged)))
    return longest, sum(row not in found for _, row in acknowledged)


def prepare(uri: str) -> None:
    wait(lambda: run("psql", "-Xc", "create table if not exists ledger (id bigint)", uri))
    run("pgbench", "-iq", "-s10", uri)


def main() -> None:
    os.chdir(WORK)
    os.environ["PGSSLMODE"] = "disable"
    clusters: dict[str, Trine | Patroni] = {
        "trine": Trine(),
        "Patroni, default": Patroni("127.0.2", {}, "inter 3s fall 3 rise 2"),
        "Patroni, fastest": Patroni("127.0.3", FASTEST, "inter 250ms fall 1 rise 1"),
    }
    spawn("initdb", "--data-checksums", "bare").wait()
    spawn("postgres", "-Dbare", "-h127.0.0.1", "-k", WORK)
    uris = {name: cluster.uri for name, cluster in clusters.items()}
    uris["one bare server"] = "postgresql://postgres@127.0.0.1/postgres"
    for cluster in clusters.values():
        wait(cluster.is_healthy)
    for uri in uris.values():
        prepare(uri)
    rates, pauses = defaultdict(list), defaultdict(list)
    for _, (name, uri) in itertools.product(range(ROUNDS), uris.items()):
        rates[name].append(float(run("pgbench", "-nc8", "-j2", "-T8", uri).split("tps = ")[1].split()[0]))
    for _, fault, name in itertools.product(range(ROUNDS), FAULTS, clusters):
        pauses[name, fault].append(pause(clusters[name], fault))
        print(name, fault, pauses[name, fault][-1], file=sys.stderr)

    versions = (run(program, "--version").split("\n")[0] for program in (TRINE, "patroni", "postgres"))
    print(f"# trine and Patroni\n\n{', '.join(versions)}, {os.cpu_count()} cores, {ROUNDS} rounds.\n")
    print(f"| | commits a second | ratio to trine | {' | '.join(FAULTS)} | rows lost |\n|---|" + "---:|" * 6)
    for name, own in rates.items():
        ratio = median(a / b for a, b in zip(own, rates["trine"], strict=True))
        cells = [name, f"{median(own):,.0f}", f"{ratio:.2f}"]
        for fault in FAULTS:
            times = [seconds for seconds, _ in pauses[name, fault]]
            cells.append(f"{median(times):.2f} s ({max(times):.2f})" if times else "")
        lost = sum(rows for fault in FAULTS for _, rows in pauses[name, fault])
        print(f"| {' | '.join(cells)} | {lost if name in clusters else ''} |")


if __name__ == "__main__":
    main()
