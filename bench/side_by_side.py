#!/usr/bin/env python3
"""Compares two builds of trine whose clusters run at the same time.

The measurements change between the two clusters every few seconds, so a slow minute of the machine slows
down both. This has less noise than `trine-bench compare`. But an idle cluster's work slows down both builds.

Usage, as root: side_by_side.py MEASUREMENTS ENGINE PROGRAM_A PROGRAM_B [PAIRS]

MEASUREMENTS, separated by commas:
  switchovers  the pause of one client that writes every 5 ms, and its steps by the agents' logs
  commits      the commits a second of 8 clients, through the endpoint of the primary's node
ENGINE: postgres, mariadb, mysql (run scripts/install.sh mysql first) or redis
A program with the suffix +store, such as target/release/trine+store, ships its log to a directory.

The clients need the Python packages psycopg2 and PyMySQL, and pgbench, mariadb-slap or redis-benchmark.
"""

import os
import random
import re
import socket
import statistics
import subprocess
import sys
import tempfile
import threading
import time
from datetime import datetime
from pathlib import Path

from cluster import Cluster, run, workspace

PORTS = ["api", "peer", "writer", "reader", "database"]
# An older build does not know these ports.
NEWER_PORTS = ["instance", "health"]
HOST = "127.0.0.1"
MYSQL = Path(os.environ.get("TRINE_TEST_MYSQL", "/var/cache/trine-mysql"), "quick")

# The steps of a switchover, and the line of an agent's log that ends each. The first step begins with the
# last write before the pause. The last step ends with the first write after the pause.
STEPS = [
    ("transactions end, the successor has the log, the database stops", ": the database has stopped"),
    ("the seals, the election and the promotion", " promoted "),
    ("a standby connects, the barrier passes, the client writes", None),
]


class Build(Cluster):
    def __init__(self, engine, program, folder, first_port):
        super().__init__(program.removesuffix("+store"), folder)
        self.engine, self.port, self.steps = engine, first_port + PORTS.index("writer"), []
        settings = [f"ports.{name}={first_port + n}" for n, name in enumerate(PORTS)]
        for n, name in enumerate(NEWER_PORTS, len(PORTS)):
            setting = f"ports.{name}={first_port + n}"
            trial = [self.program, "init", "--cluster=a", f"--node=n1={HOST},a", f"--out={folder}-{n}"]
            if subprocess.run([*trial, "--set", setting], capture_output=True, check=False).returncode == 0:
                settings.append(setting)
        if engine == "redis":
            settings.append("preset=redis")
        if engine == "mysql":
            settings.append(f'engine.bin_dir="{MYSQL}"')
        if program.endswith("+store"):
            settings.append(f"store.url={tempfile.mkdtemp(dir=self.folder.parent)}")
        self.up(*settings, engine="volume" if engine == "redis" else engine)
        self.secret = self.password()
        self.uri = f"postgresql://app:{self.secret}@{HOST}:{self.port}/app?sslmode=disable"
        if self.engine == "postgres":
            run("pgbench", "-i", "-q", "-s", "10", self.uri)
        if self.engine != "redis":
            self.connect().cursor().execute("create table t (id serial primary key)")
        self.wait_healthy()

    def connect(self):
        if self.engine == "postgres":
            import psycopg2

            session = psycopg2.connect(self.uri)
            session.autocommit = True
            return session
        if self.engine == "redis":
            session = socket.create_connection((HOST, self.port)).makefile("rwb")
            ask_redis(session, f"auth {self.secret}")
            return session
        import pymysql

        login = {"user": "app", "password": self.secret, "database": "app"}
        return pymysql.connect(host=HOST, port=self.port, autocommit=True, ssl_disabled=True, **login)

    def write(self, session):
        if self.engine == "redis":
            ask_redis(session, "incr t")
        else:
            session.cursor().execute("insert into t values (default)")

    def commits(self):
        """Returns the commits a second."""
        if self.engine == "postgres":
            return float(re.search(r"tps = ([\d.]+)", run("pgbench", "-n", "-c8", "-j2", "-T2", self.uri))[1])
        count, port, started = 800, str(self.port), time.monotonic()
        if self.engine == "redis":
            run("redis-benchmark", "-p", port, "-a", self.secret, "-c", "8", "-n", str(count), "incr", "t")
        else:
            login = ["-h", HOST, "-P", port, "-uapp", f"-p{self.secret}", "--skip-ssl"]
            work = ["--create-schema=app", "--no-drop", "--query=insert into t values (default)"]
            run("mariadb-slap", *login, *work, "--concurrency=8", f"--number-of-queries={count}")
        return count / (time.monotonic() - started)

    def switchovers(self):
        """Returns the longest pause around one switchover, in milliseconds."""
        times, stop = [], threading.Event()

        def write():
            session = None
            while not stop.is_set():
                try:
                    session = session or self.connect()
                    self.write(session)
                    times.append(time.time())
                    time.sleep(0.005)
                # Each client library has errors of its own.
                except Exception:
                    session = None
                    time.sleep(0.001)

        writer = threading.Thread(target=write, daemon=True)
        writer.start()
        # The switchover must not always meet the agents' timers in the same phase.
        time.sleep(random.uniform(0.3, 0.4))
        if not times:
            sys.exit(f"the client of {self.program} can't write")
        self.trine("switchover")
        enough = len(times) + 3
        while len(times) < enough:
            time.sleep(0.01)
        stop.set()
        writer.join()
        self.wait_healthy()
        begin, end = max(zip(times, times[1:]), key=lambda pause: pause[1] - pause[0])
        self.record_steps(begin, end)
        return 1000 * (end - begin)

    def record_steps(self, begin, end):
        lines = [line for log in self.folder.glob("n*/log/agent.log") for line in log.open()]
        moments = [begin]
        for _, text in STEPS[:-1]:
            found = (datetime.fromisoformat(line.split()[0]).timestamp() for line in lines if text in line)
            moments.append(max(found, default=begin))
        moments.append(end)
        self.steps.append([1000 * (later - earlier) for earlier, later in zip(moments, moments[1:])])


def ask_redis(session, command):
    session.write(f"{command}\r\n".encode())
    session.flush()
    if session.readline()[:1] not in (b"+", b":"):
        raise ConnectionError("Redis has not answered")


def measure(what, a, b, pairs):
    figures = {a: [], b: []}
    for pair in range(pairs):
        for cluster in (a, b) if pair % 2 else (b, a):
            figures[cluster].append(getattr(cluster, what)())
    low, median, high = statistics.quantiles(x / y for x, y in zip(figures[a], figures[b]))
    for name, values in zip("AB", figures.values()):
        print(f"{a.engine}, {what}, {name}: median {statistics.median(values):.0f}, most {max(values):.0f}")
    print(f"A / B in {pairs} pairs: median {median:.3f}, quartiles {low:.2f} and {high:.2f}")
    if what == "switchovers":
        for (step, _), of_a, of_b in zip(STEPS, zip(*a.steps), zip(*b.steps)):
            print(f"  A {statistics.median(of_a):4.0f}  B {statistics.median(of_b):4.0f}  {step}")


def main(measurements, engine, program_a, program_b, pairs="30"):
    program_a, program_b = (os.path.abspath(p) if "/" in p else p for p in (program_a, program_b))
    with workspace():
        a, b = Build(engine, program_a, "a", 7400), Build(engine, program_b, "b", 7500)
        # The commits come first: after a switchover, the endpoint's node may not be the primary.
        for what in sorted(measurements.split(",")):
            measure(what, a, b, int(pairs))


if __name__ == "__main__":
    if len(sys.argv) not in (5, 6) or not set(sys.argv[1].split(",")) <= {"switchovers", "commits"}:
        sys.exit(__doc__)
    main(*sys.argv[1:])
