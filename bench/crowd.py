"""Takes many sessions through a switchover and a failover. Each session sends a query every two seconds.

Needs root, psycopg2 and PyMySQL. Usage: unshare -n python3 crowd.py TRINE postgres|mariadb SESSIONS…
"""

# mypy: disable-error-code="import-not-found, import-untyped"

import json
import os
import random
import resource
import subprocess
import sys
import tempfile
import threading
import time
from contextlib import closing
from typing import Any
from urllib.parse import urlsplit

import psycopg2
import pymysql

TRINE, ENGINE, COUNTS = os.path.abspath(sys.argv[1]), sys.argv[2], [int(count) for count in sys.argv[3:]]


def trine(*arguments: str) -> Any:
    done = subprocess.run([TRINE, *arguments, "--dir", "c"], capture_output=True, check=False)
    if done.returncode != 0:
        raise OSError(f"trine {arguments[0]} has failed: {done.stderr.decode()}")
    return json.loads(done.stdout) if "--json" in arguments else None


class Session(threading.Thread):
    def __init__(self) -> None:
        super().__init__(daemon=True)
        self.logins, self.asked, self.longest_wait, self.is_wanted = 0, 0.0, 0.0, True
        self.start()

    def run(self) -> None:
        while self.is_wanted:
            try:
                self.work()
            except (psycopg2.Error, pymysql.Error):
                time.sleep(0.5)

    def work(self) -> None:
        if ENGINE == "postgres":
            connection = psycopg2.connect(**address, dbname="app")
            connection.autocommit = True
        else:
            # PyMySQL would read all CA certificates for each connection.
            options = {"database": "app", "autocommit": True, "connect_timeout": 60, "ssl_disabled": True}
            connection = pymysql.connect(**address, **options)
        self.logins += 1
        with closing(connection):
            while self.is_wanted:
                asked = time.monotonic()
                connection.cursor().execute("select 1")
                self.asked, self.longest_wait = asked, max(self.longest_wait, time.monotonic() - asked)
                time.sleep(random.uniform(1.5, 2.5))


def until_all_work(sessions: list[Session]) -> None:
    began = time.monotonic()
    while any(session.asked < began for session in sessions):
        time.sleep(0.1)


def measure(count: int) -> str:
    sessions = [Session() for _ in range(count)]
    until_all_work(sessions)
    for session in sessions:
        session.logins, session.longest_wait = 0, 0
    began = time.monotonic()
    trine("switchover")
    took = time.monotonic() - began
    until_all_work(sessions)
    ended, longest = sum(s.logins > 0 for s in sessions), max(s.longest_wait for s in sessions)
    primary = trine("status", "--json")["primary"]
    began = time.monotonic()
    # The clients are connected to the former primary's node, which stays.
    trine("local", "kill-node", primary)
    until_all_work(sessions)
    back = time.monotonic() - began
    for session in sessions:
        session.is_wanted = False
    for session in sessions:
        session.join()
    trine("local", "start-node", primary)
    return f"| {count} | {took:.1f} s | {longest:.1f} s | {ended} | {back:.1f} s |"


subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
resource.setrlimit(resource.RLIMIT_NOFILE, (resource.getrlimit(resource.RLIMIT_NOFILE)[1],) * 2)
print("| sessions | a switchover takes | longest wait | sessions ended | all are back after a failover |")
print("|---:|---:|---:|---:|---:|")
with tempfile.TemporaryDirectory(dir="/var/tmp") as work:
    os.chmod(work, 0o755)
    os.chdir(work)
    limits = [f"--set={key}.max_connections={max(COUNTS) + 500}" for key in ("engine.parameters", "endpoint")]
    try:
        trine("local", "up", "--engine", ENGINE, *limits)
        for wanted in COUNTS:
            while (status := trine("status", "--json"))["health"] != "healthy":
                time.sleep(0.5)
            uri = urlsplit(trine("endpoints", "--json")["writer"])
            host = next(node["address"] for node in status["nodes"] if node["role"] == "primary")
            address = {"host": host, "port": 6432, "user": uri.username, "password": uri.password}
            print(measure(wanted), flush=True)
    finally:
        subprocess.run("grep -h ' WARN ' c/n*/log/agent.log >&2", shell=True, check=False)
        subprocess.run([TRINE, "local", "down", "--dir", "c"], capture_output=True, check=False)
