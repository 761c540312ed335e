"""Takes many sessions through a switchover and a failover. Each session sends a query every two seconds.

Needs root. Usage: unshare -n python3 crowd.py TRINE postgres|mariadb SESSIONS…
"""

import argparse
import asyncio
import os
import random
import shutil
import signal
import sys
import tempfile
import time
from collections import Counter
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import replace
from pathlib import Path
from typing import Any

from cluster import WRITER_PORT, Cluster, argument_parser, local_cluster, print_row, run
from wire import Address, ServerError, connect

PLAIN_PORT = 7000
RETRY_SECONDS, PATIENCE_SECONDS = 0.1, 300


class Session:
    def __init__(self, address: Address) -> None:
        self.logins, self.longest_wait, self.error = 0, 0.0, ""
        # When the first query that was sent after `marked` got its answer; 0 until then.
        self.marked, self.answered = 0.0, 0.0
        self.greeted = 0.0
        self.due = asyncio.Event()
        self.task = asyncio.create_task(self.work(address))

    async def rest(self, seconds: float) -> None:
        timer = asyncio.get_running_loop().call_later(seconds, self.due.set)
        await self.due.wait()
        timer.cancel()

    async def work(self, address: Address) -> None:
        await self.rest(random.uniform(0, 2))
        waits_since = time.monotonic()
        while True:
            try:
                async with connect(address) as client:
                    self.logins, self.greeted = self.logins + 1, client.greeted
                    while True:
                        self.due.clear()
                        asked = time.monotonic()
                        await client.query("select 1")
                        self.longest_wait = max(self.longest_wait, time.monotonic() - waits_since)
                        if asked >= self.marked and not self.answered:
                            self.answered = time.monotonic()
                        await self.rest(random.uniform(1.5, 2.5))
                        waits_since = time.monotonic()
            except (OSError, EOFError, ServerError) as error:
                self.error = repr(error)
                await asyncio.sleep(RETRY_SECONDS)


@asynccontextmanager
async def crowd(address: Address, count: int) -> AsyncIterator[list[Session]]:
    sessions = [Session(address) for _ in range(count)]
    try:
        yield sessions
    finally:
        for session in sessions:
            session.task.cancel()
        await asyncio.wait([session.task for session in sessions])


async def next_answers(sessions: list[Session], *, at_once: bool = False) -> tuple[float, float]:
    """Waits for the answer to each session's next query.

    Returns when the first session was greeted anew or answered, and when the last one was answered.
    """
    began = time.monotonic()
    for session in sessions:
        session.marked, session.answered = began, 0
        if at_once:
            session.due.set()
    for session in sessions:
        while not session.answered:
            if session.task.done():
                session.task.result()
            if time.monotonic() > began + PATIENCE_SECONDS:
                raise TimeoutError(f"a session gets no answer; its last error: {session.error or 'none'}")
            await asyncio.sleep(0.05)
    first = min(s.greeted if s.greeted >= began else s.answered for s in sessions)
    return first, max(s.answered for s in sessions)


def prepare_plain(program: Path, address: Address, limit: int, folder: Path) -> list[str | Path]:
    """Creates a plain server's data, and returns the command that starts it."""
    data, user = folder / "data", folder.owner()
    options = [f"--port={address.port}", f"--max_connections={limit}"]
    if address.engine == "postgres":
        run(program.with_name("initdb"), data, "--no-sync", "--auth-host=scram-sha-256", user=user)
        sql = f"create user app password '{address.password}'\ncreate database app owner app\n"
        run(program, "--single", "-D", data, "postgres", input=sql, user=user)
        return [program, "-D", data, "-k", folder, "-h", address.host, *options]
    basics = ["--no-defaults", f"--datadir={data}", "--skip-name-resolve"]
    run("mariadb-install-db", *basics, "--skip-test-db", user=user)
    sql = f"create database app;\ngrant all on app.* to app identified by '{address.password}';\n"
    (folder / "init.sql").write_text(sql)
    files = [f"--init-file={folder}/init.sql", f"--socket={folder}/socket"]
    return [program, *basics, *files, f"--bind-address={address.host}", f"--back-log={limit}", *options]


async def control(node: Any, address: Address, count: int, limit: int) -> float:
    """Returns how long a plain server with the program of the node's database takes to let a crowd in."""
    program = Path(Path(f"/proc/{node['database_pid']}/cmdline").read_text().partition("\0")[0])
    user = Path(node["data_dir"]).owner()
    log = await asyncio.to_thread(open, "plain.log", "a")
    with log, tempfile.TemporaryDirectory(dir=Path.cwd()) as folder:
        shutil.chown(folder, user)
        command = prepare_plain(program, address, limit, Path(folder))
        # A session of its own gives it a scheduling group apart from the clients, as the nodes have.
        server = await asyncio.create_subprocess_exec(*command, user=user, stderr=log, start_new_session=True)
        try:
            async with crowd(address, 1) as sessions:
                await next_answers(sessions, at_once=True)
            # The clients gather in the listen queue, as they do at an endpoint without a primary.
            server.send_signal(signal.SIGSTOP)
            asyncio.get_running_loop().call_later(1 + count / 2000, server.send_signal, signal.SIGCONT)
            async with crowd(address, count) as sessions:
                first, last = await next_answers(sessions, at_once=True)
            return last - first
        finally:
            server.send_signal(signal.SIGCONT)
            server.terminate()
            await server.wait()


def machine_time() -> float:
    user, nice, system, _, _, irq, softirq = map(int, Path("/proc/stat").read_text().split()[1:8])
    return (user + nice + system + irq + softirq) / os.sysconf("SC_CLK_TCK")


async def switchover(cluster: Cluster, sessions: list[Session]) -> list[str]:
    for session in sessions:
        session.logins, session.longest_wait = 0, 0
    began = time.monotonic()
    await asyncio.to_thread(cluster.trine, "switchover")
    took = time.monotonic() - began
    await next_answers(sessions)
    errors = [session.error for session in sessions if session.logins]
    for error, times in Counter(errors).items():
        print(f"{times} sessions have ended: {error}", file=sys.stderr)
    return [f"{took:.2f} s", f"{max(s.longest_wait for s in sessions):.2f} s", str(len(errors))]


async def measure(cluster: Cluster, engine: str, count: int, limit: int, *, with_failover: bool) -> None:
    # The clients use the first primary's node, which is a standby's by the time of the kill.
    address = Address(engine, cluster.nodes("primary")[0]["address"], WRITER_PORT, cluster.password())
    async with crowd(address, count) as sessions:
        for _ in range(2):
            await next_answers(sessions)
        own, machine = time.process_time(), machine_time()
        cells = await switchover(cluster, sessions)
        if with_failover:
            [victim] = await asyncio.to_thread(cluster.nodes, "primary")
            killed = time.monotonic()
            await asyncio.to_thread(cluster.trine, "local", "kill-node", victim["name"])
            first, last = await next_answers(sessions, at_once=True)
        share = (time.process_time() - own) / (machine_time() - machine)
    if with_failover:
        await asyncio.to_thread(cluster.trine, "local", "start-node", victim["name"])
        [primary] = await asyncio.to_thread(cluster.nodes, "primary")
        plain = await control(primary, replace(address, port=PLAIN_PORT), count, limit)
        cells += [f"{seconds:.2f} s" for seconds in (last - killed, last - first, plain)]
        cells.append(f"{(last - first) / plain:.2f}" if plain else "")
    print_row(f"{count:,}", *cells, f"{100 * share:.0f} %")


async def main(args: argparse.Namespace) -> None:
    titles = ["sessions", "a switchover takes", "longest wait", "sessions ended"]
    if not args.no_failover:
        titles += ["all are back after a failover", "first to last", "on a plain server", "ratio"]
    titles.append("clients' share of processor time")
    limit = max(args.sessions) + 500
    limits = [f"{key}.max_connections={limit}" for key in ("engine.parameters", "endpoint")]
    with local_cluster(args, *limits) as cluster:
        print_row(*titles)
        print("|" + "---:|" * len(titles))
        for count in args.sessions:
            await measure(cluster, args.engine, count, limit, with_failover=not args.no_failover)


if __name__ == "__main__":
    parser = argument_parser(__doc__)
    parser.add_argument("sessions", type=int, nargs="+")
    parser.add_argument("--no-failover", action="store_true", help="skip the failover and its control")
    asyncio.run(main(parser.parse_args()))
