"""The local cluster that crowd.py and reads.py measure, and the arguments that they share."""

import argparse
import asyncio
import json
import os
import resource
import shutil
import subprocess
import sys
import tempfile
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

from wire import Address

WRITER_PORT, READER_PORT = 6432, 6433


def argument_parser(description: str | None) -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(description=description)
    parser.add_argument("trine", type=os.path.abspath)
    parser.add_argument("engine", choices=["postgres", "mariadb"])
    parser.add_argument("--set", action="append", default=[], metavar="KEY=VALUE", help="a setting of trine")
    parser.add_argument("--keep", action="store_true", help="keep the cluster's folder, with its logs")
    return parser


async def run(*command: str | Path, **options: Any) -> str:
    done = await asyncio.to_thread(
        lambda: subprocess.run(command, capture_output=True, text=True, check=False, **options)
    )
    if done.returncode != 0:
        raise RuntimeError(f"{command[0]} {command[1]} has failed: {done.stdout}{done.stderr}")
    return str(done.stdout)


def print_row(*cells: object) -> None:
    print("|", " | ".join(map(str, cells)), "|", flush=True)


@dataclass
class Cluster:
    program: str
    engine: str

    async def trine(self, *arguments: str) -> Any:
        output = await run(self.program, *arguments, "--dir", "c")
        return json.loads(output) if "--json" in arguments else None

    async def nodes(self, role: str) -> list[Any]:
        """Waits until the cluster is healthy, and returns the status of the nodes with this role."""
        for _ in range(600):
            if (status := await self.trine("status", "--json"))["health"] == "healthy":
                return [node for node in status["nodes"] if node["role"] == role]
            await asyncio.sleep(0.5)
        raise TimeoutError(f"the cluster stays {status['health']}")

    async def address(self, node: Any, port: int) -> Address:
        uri = urlsplit((await self.trine("endpoints", "--json"))["writer"])
        return Address(self.engine, node["address"], port, uri.password)


@asynccontextmanager
async def local_cluster(args: argparse.Namespace, *settings: str) -> AsyncIterator[Cluster]:
    """Runs a cluster in a new folder, which becomes the working directory."""
    await run("ip", "link", "set", "lo", "up")
    resource.setrlimit(resource.RLIMIT_NOFILE, (resource.getrlimit(resource.RLIMIT_NOFILE)[1],) * 2)
    work = tempfile.mkdtemp(prefix="trine-bench-", dir="/var/tmp")
    os.chmod(work, 0o755)
    os.chdir(work)
    cluster = Cluster(args.trine, args.engine)
    try:
        options = [f"--set={setting}" for setting in (*settings, *args.set)]
        await cluster.trine("local", "up", "--engine", args.engine, *options)
        yield cluster
    finally:
        clean_up(args, work)


def clean_up(args: argparse.Namespace, work: str) -> None:
    subprocess.run("grep -sh ' WARN ' c/n*/log/agent.log >&2", shell=True, check=False)
    subprocess.run([args.trine, "local", "down", "--dir", "c"], capture_output=True, check=False)
    if args.keep:
        print(f"the logs are in {work}/c/n*/log", file=sys.stderr)
    else:
        shutil.rmtree(work)
