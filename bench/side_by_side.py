#!/usr/bin/env python3
"""Compares two builds of trine whose clusters run at the same time.

The measurements change between the two clusters every few seconds, so a slow minute of the machine slows
down both. This has less noise than `trine-bench compare`. But an idle cluster's work slows down both builds.

Usage, as root: side_by_side.py switchovers|commits PROGRAM_A PROGRAM_B [PAIRS]

switchovers: the pause of one client of MariaDB that inserts a row every 5 ms. Needs the package PyMySQL.
commits: pgbench (tpcb-like, scale 10, 8 clients, 2 s) through the endpoint of PostgreSQL's primary.
"""

import json
import random
import re
import statistics
import subprocess
import sys
import tempfile
import threading
import time
import tomllib
from pathlib import Path

PORTS = ["api", "peer", "writer", "reader", "database"]


def run(*command):
    done = subprocess.run(command, capture_output=True, text=True)
    if done.returncode != 0:
        sys.exit(f"{command[0]} {command[1]} has failed: {done.stderr}")
    return done.stdout


class Cluster:
    def __init__(self, program, folder, first_port):
        self.program, self.folder, self.first_port = program, folder, first_port

    def trine(self, *arguments):
        return run(self.program, *arguments, "--dir", self.folder)

    def start(self, engine):
        ports = [f"--set=ports.{name}={self.first_port + n}" for n, name in enumerate(PORTS)]
        self.trine("local", "up", "--engine", engine, *ports)
        self.password = tomllib.loads((self.folder / "n1/secrets.toml").read_text())["app_password"]
        self.host, self.port = "127.0.0.1", self.first_port + PORTS.index("writer")
        if engine == "postgres":
            self.uri = f"postgresql://app:{self.password}@{self.host}:{self.port}/app?sslmode=disable"
            run("pgbench", "-i", "-q", "-s", "10", self.uri)
        else:
            self.connect().cursor().execute("create table t (id serial primary key)")
        self.wait_healthy()

    def connect(self):
        import pymysql

        login = {"user": "app", "password": self.password, "database": "app"}
        return pymysql.connect(host=self.host, port=self.port, autocommit=True, **login)

    def wait_healthy(self):
        status = [self.program, "status", "--json", "--dir", self.folder]
        while json.loads(subprocess.run(status, capture_output=True).stdout)["health"] != "healthy":
            time.sleep(0.1)

    def commits(self):
        """Returns the commits a second."""
        return float(re.search(r"tps = ([\d.]+)", run("pgbench", "-n", "-c8", "-j2", "-T2", self.uri))[1])

    def switchovers(self):
        """Returns the longest pause around one switchover, in milliseconds."""
        import pymysql

        times, stop = [], threading.Event()

        def write():
            session = None
            while not stop.is_set():
                try:
                    session = session or self.connect()
                    session.cursor().execute("insert into t values ()")
                    times.append(time.monotonic())
                    time.sleep(0.005)
                except pymysql.Error:
                    session = None
                    time.sleep(0.001)

        writer = threading.Thread(target=write, daemon=True)
        writer.start()
        # The switchover must not always meet the agents' timers in the same phase.
        time.sleep(random.uniform(0.3, 0.4))
        self.trine("switchover")
        enough = len(times) + 3
        while len(times) < enough:
            time.sleep(0.01)
        stop.set()
        writer.join()
        self.wait_healthy()
        return 1000 * max(later - earlier for earlier, later in zip(times, times[1:]))


def main(what, program_a, program_b, pairs="30"):
    with tempfile.TemporaryDirectory(dir="/var/tmp") as work:
        Path(work).chmod(0o755)
        a, b = Cluster(program_a, Path(work, "a"), 7400), Cluster(program_b, Path(work, "b"), 7500)
        figures = {a: [], b: []}
        try:
            for cluster in figures:
                cluster.start("postgres" if what == "commits" else "mariadb")
            for pair in range(int(pairs)):
                for cluster in (a, b) if pair % 2 else (b, a):
                    figures[cluster].append(getattr(cluster, what)())
        finally:
            for cluster in figures:
                if cluster.folder.exists():
                    cluster.trine("local", "down", "--wipe")
    low, median, high = statistics.quantiles(x / y for x, y in zip(figures[a], figures[b]))
    print(f"{what}: A {statistics.median(figures[a]):.0f}, B {statistics.median(figures[b]):.0f} (medians)")
    print(f"A / B in {pairs} pairs: median {median:.2f}, quartiles {low:.2f} and {high:.2f}")


if __name__ == "__main__":
    if len(sys.argv) not in (4, 5) or sys.argv[1] not in ("switchovers", "commits"):
        sys.exit(__doc__)
    main(*sys.argv[1:])
