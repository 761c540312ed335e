"""Compares trine with Patroni, etcd and HAProxy, and with one bare PostgreSQL. patroni.sh starts it.

All clusters run at the same time and are measured in turn, so a slow minute slows them all. Each node has a
network namespace on one bridge. The clients and their HAProxy are on the bridge itself.
"""

import itertools
import json
import os
import random
import signal
import subprocess
import sys
import threading
import time
from collections import defaultdict
from collections.abc import Callable
from contextlib import closing, suppress
from pathlib import Path
from statistics import median
from typing import Any

import psutil  # type: ignore[import-untyped]
import psycopg2  # type: ignore[import-untyped]
from cluster import Cluster, run
from cluster import wait as wait_for

TRINE, WORK, ROUNDS = sys.argv[1], Path(sys.argv[2]), int(sys.argv[3])
FAULTS = ["switchover", "database killed", "node lost", "node silent"]
CLIENTS = 4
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
# With these, its replication is encrypted, as trine's is.
TLS = {"ssl": "on", "ssl_cert_file": str(WORK / "server.pem"), "ssl_key_file": str(WORK / "server.key")}


def spawn(*command: str | Path, node: str | None = None) -> subprocess.Popen[bytes]:
    prefix = ["nsenter", f"--net=/run/netns/{node}"] if node else []
    prefix += ["setpriv", "--reuid=postgres", "--regid=postgres", "--init-groups"]
    with (WORK / "log").open("a") as log:
        return subprocess.Popen([*prefix, *command], stdout=log, stderr=log, start_new_session=True)


def add_machines(network: int) -> list[str]:
    """Returns the addresses of three new machines. Each is also the name of the machine's namespace."""
    nodes = [f"10.77.{network}.{n}" for n in (1, 2, 3)]
    for node in nodes:
        run("ip", "netns", "add", node)
        run("ip", "link", "add", f"p{node}", "type", "veth", "peer", "name", "eth0", "netns", node)
        run("ip", "link", "set", f"p{node}", "master", "br0", "up")
        run("ip", "-n", node, "address", "add", f"{node}/16", "dev", "eth0")
        for link in ("lo", "eth0"):
            run("ip", "-n", node, "link", "set", link, "up")
    return nodes


def firewall(node: str, action: str) -> None:
    for chain in ("OUTPUT", "INPUT"):
        run("nsenter", f"--net=/run/netns/{node}", "iptables", "-w", "-P", chain, action)


def kill_node(node: str) -> None:
    """Stops all processes first, so that none reacts to the end of another."""
    while pids := run("ip", "netns", "pids", node).split():
        for how, pid in itertools.product((signal.SIGSTOP, signal.SIGKILL), pids):
            with suppress(ProcessLookupError):
                os.kill(int(pid), how)


def wait(is_done: Callable[[], object]) -> None:
    try:
        wait_for(is_done, patience=200)
    except TimeoutError as error:
        raise TimeoutError(*(log.read_text()[-5000:] for log in WORK.glob("*log"))) from error


def kill_database(data: Path) -> None:
    postmaster = psutil.Process(int((data / "postmaster.pid").read_text().split()[0]))
    for process in [postmaster, *postmaster.children()]:
        with suppress(psutil.NoSuchProcess):
            process.kill()


class Trine(Cluster):
    def __init__(self) -> None:
        super().__init__(TRINE, "bench")
        self.names = dict(zip(add_machines(1), ("n1", "n2", "n3"), strict=True))
        # All servers have PostgreSQL's own sizes.
        self.init(list(self.names), "--set=engine.machine_percent=0")
        self.target = [f"--api=https://{node}:6400" for node in self.names]
        self.target += [f"--ca={self.folder}/ca/ca.pem", f"--token-file={self.folder}/n1/secrets.toml"]
        for node in self.names:
            self.start(node)
        self.wait_healthy()
        (WORK / "trine.cfg").write_text(self.trine("endpoints", "--for", "haproxy") + "\n")
        spawn("haproxy", "-f", "trine.cfg")

    def start(self, node: str) -> None:
        self.start_node(self.names[node], ["nsenter", f"--net=/run/netns/{node}", "setsid"])

    def printed_uri(self) -> str:
        return self.trine("endpoints").split()[1]

    def haproxy_uri(self) -> str:
        return self.trine("endpoints", "--for", "libpq", "--host", "127.0.0.1:7432")

    def is_healthy(self) -> bool:
        return bool(self.status().get("health") == "healthy")

    def primary(self) -> str:
        return str(self.nodes("primary")[0]["address"])

    def data(self, node: str) -> Path:
        return self.folder / self.names[node] / "data"

    def switchover(self) -> None:
        self.trine("switchover")


class Patroni:
    """Each node has a member of etcd."""

    def __init__(self, network: int, settings: dict[str, object], checks: str) -> None:
        self.nodes, self.settings, self.listener = add_machines(network), settings, f"127.0.0.{network}:5432"
        for node in self.nodes:
            self.start(node)
        lines = [
            f"global\nmaxconn 100\nlisten writer\nbind {self.listener}\nmode tcp\noption httpchk",
            "retries 2\ntimeout connect 4s\ntimeout client 1h\ntimeout server 1h\ntimeout check 5s",
            f"default-server {checks} on-marked-down shutdown-sessions",
            *(f"server {node} {node}:5432 check port 8008" for node in self.nodes),
        ]
        (WORK / f"{network}.cfg").write_text("\n".join(lines) + "\n")
        spawn("haproxy", "-f", f"{network}.cfg")

    def haproxy_uri(self) -> str:
        return f"postgresql://postgres:secret@{self.listener}/postgres?connect_timeout=2"

    def start(self, node: str) -> None:
        accounts = {"superuser": "postgres", "replication": "replicator"}
        config: dict[str, Any] = {
            "scope": "bench",
            "name": node,
            "restapi": {"listen": f"{node}:8008", "connect_address": f"{node}:8008"},
            "etcd3": {"hosts": [f"{other}:2379" for other in self.nodes]},
            "bootstrap": {"dcs": self.settings, "initdb": ["data-checksums"]},
            "postgresql": {
                "listen": f"{node}:5432",
                "connect_address": f"{node}:5432",
                "data_dir": str(self.data(node)),
                "pgpass": str(WORK / f"{node}.pgpass"),
                "use_pg_rewind": True,
                "parameters": {"unix_socket_directories": ""} | (TLS if self.settings else {}),
                "pg_hba": ["host all,replication all all scram-sha-256"],
                "authentication": {k: {"username": v, "password": "secret"} for k, v in accounts.items()},
            },
        }
        if self.settings:
            config["postgresql"]["authentication"]["replication"]["sslmode"] = "require"
        (WORK / f"{node}.yml").write_text(json.dumps(config))
        etcd = [f"--name={node}", "--initial-cluster", ",".join(f"{n}=http://{n}:2380" for n in self.nodes)]
        etcd += [f"--{kind}-client-urls=http://{node}:2379" for kind in ("listen", "advertise")]
        etcd += [f"--{kind}-peer-urls=http://{node}:2380" for kind in ("listen", "initial-advertise")]
        spawn("etcd", *etcd, node=node)
        spawn("patroni", f"{node}.yml", node=node)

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

    def primary(self) -> str:
        return str(next(member["name"] for member in self.members() if member["role"] == "leader"))

    def data(self, node: str) -> Path:
        return WORK / node

    def switchover(self) -> None:
        self.ask("switchover", "-d", json.dumps({"leader": self.primary()}))


def cause(cluster: Trine | Patroni, fault: str, primary: str) -> None:
    if fault == "switchover":
        cluster.switchover()
    elif fault == "database killed":
        kill_database(cluster.data(primary))
    else:
        # A silent machine sends no resets for the connections of its killed processes.
        firewall(primary, "DROP" if fault == "node silent" else "ACCEPT")
        kill_node(primary)


def write(uri: str, acknowledged: list[tuple[float, int]], stop: threading.Event) -> None:
    while not stop.wait(0.01):
        with suppress(psycopg2.Error), closing(psycopg2.connect(uri)) as session:
            session.autocommit = True
            while not stop.wait(0.01):
                row = next(ROW_IDS)
                session.cursor().execute("insert into ledger values (%s)", [row])
                acknowledged.append((time.monotonic(), row))


def pause(cluster: Trine | Patroni, get_uri: Callable[[], str], fault: str) -> tuple[float, int]:
    """Returns the longest time between two acknowledged rows of one client, and how many rows are lost."""
    wait(cluster.is_healthy)
    uri, primary, stop = get_uri(), cluster.primary(), threading.Event()
    logs: list[list[tuple[float, int]]] = [[] for _ in range(CLIENTS)]
    # A client that hangs must end the run with a timeout, and not keep it from ending.
    clients = [threading.Thread(target=write, args=(uri, log, stop), daemon=True) for log in logs]
    for client in clients:
        client.start()
    wait(lambda: all(logs))
    # The fault must not always meet the timers in the same phase.
    time.sleep(random.uniform(1, 6))
    cause(cluster, fault, primary)
    before = [len(log) for log in logs]
    wait(lambda: all(len(log) > count + 100 for log, count in zip(logs, before, strict=True)))
    stop.set()
    wait(lambda: not any(client.is_alive() for client in clients))
    if fault.startswith("node"):
        firewall(primary, "ACCEPT")
        cluster.start(primary)
    wait(cluster.is_healthy)
    # HAProxy's view can lag behind the cluster's.
    found = set(map(int, wait_for(lambda: run("psql", "-XAtc", "table ledger", uri), patience=200).split()))
    longest = max(b[0] - a[0] for log in logs for a, b in itertools.pairwise(log))
    return longest, sum(row not in found for log in logs for _, row in log)


def prepare(uri: str) -> None:
    wait(lambda: run("psql", "-Xc", "create table if not exists ledger (id bigint)", uri))
    run("pgbench", "-iq", "-s10", uri)


def main() -> None:
    os.chdir(WORK)
    os.environ.update(PGSSLMODE="disable", HOME=str(WORK))
    run("ip", "link", "add", "br0", "up", "type", "bridge")
    run("ip", "address", "add", "10.77.0.1/16", "dev", "br0")
    key = ["-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-keyout", "server.key"]
    spawn("openssl", "req", "-x509", "-subj", "/CN=bench", "-out", "server.pem", *key).wait()
    trine = Trine()
    default = Patroni(2, {}, "inter 3s fall 3 rise 2")
    fastest = Patroni(3, FASTEST, "inter 250ms fall 1 rise 1")
    ways: dict[str, tuple[Trine | Patroni, Callable[[], str]]] = {
        "trine, printed URI": (trine, trine.printed_uri),
        "trine, HAProxy": (trine, trine.haproxy_uri),
        "Patroni, default": (default, default.haproxy_uri),
        "Patroni, fastest": (fastest, fastest.haproxy_uri),
    }
    spawn("initdb", "--data-checksums", "bare").wait()
    spawn("postgres", "-Dbare", "-h127.0.0.1", "-k", WORK)
    uris = {name: get_uri() for name, (_, get_uri) in ways.items()}
    uris["one bare server"] = "postgresql://postgres@127.0.0.1/postgres"
    for cluster, _ in ways.values():
        wait(cluster.is_healthy)
    for uri in uris.values():
        prepare(uri)
    rates, pauses = defaultdict(list), defaultdict(list)
    for _, (name, uri) in itertools.product(range(ROUNDS), uris.items()):
        rates[name].append(float(run("pgbench", "-nc8", "-j2", "-T8", uri).split("tps = ")[1].split()[0]))
    for _, fault, name in itertools.product(range(ROUNDS), FAULTS, ways):
        pauses[name, fault].append(pause(*ways[name], fault))
        print(name, fault, pauses[name, fault][-1], file=sys.stderr)

    versions = (run(program, "--version").split("\n")[0] for program in (TRINE, "patroni", "postgres"))
    print(f"# trine and Patroni\n\n{', '.join(versions)}, {os.cpu_count()} cores, {ROUNDS} rounds.\n")
    print(f"Pauses are those of the worst of {CLIENTS} clients: the median of the rounds, and the longest.\n")
    print(f"| | commits a second | ratio to trine | {' | '.join(FAULTS)} | rows lost |\n|---|" + "---:|" * 7)
    for name, own in rates.items():
        ratio = median(a / b for a, b in zip(own, rates["trine, printed URI"], strict=True))
        cells = [name, f"{median(own):,.0f}", f"{ratio:.2f}"]
        for fault in FAULTS:
            times = [seconds for seconds, _ in pauses[name, fault]]
            cells.append(f"{median(times):.2f} s ({max(times):.2f})" if times else "")
        lost = sum(rows for fault in FAULTS for _, rows in pauses[name, fault])
        print(f"| {' | '.join(cells)} | {lost if name in ways else ''} |")


if __name__ == "__main__":
    main()
