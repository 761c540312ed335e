"""The one way in which the scripts here start a cluster, ask it, and take it down."""

import argparse
import json
import os
import resource
import shutil
import subprocess
import sys
import tempfile
import time
import tomllib
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from typing import Any

WRITER_PORT, READER_PORT = 6432, 6433
cleanup = ExitStack()


def run(*command: str | Path, **options: Any) -> str:
    done = subprocess.run(command, capture_output=True, text=True, check=False, **options)
    if done.returncode != 0:
        raise OSError(f"{command[0]} {command[1]} has failed: {done.stdout}{done.stderr}")
    return str(done.stdout).rstrip()


def wait(probe: Callable[[], Any], every: float = 0.5, patience: float = 86_400) -> Any:
    """Returns the first true result of `probe`. An OSError, as from `run`, means "not yet"."""
    deadline, last = time.monotonic() + patience, None
    while time.monotonic() < deadline:
        try:
            if found := probe():
                return found
        except OSError as error:
            last = error
        time.sleep(every)
    raise TimeoutError(f"still waiting after {patience} s") from last


@contextmanager
def workspace(*, keep: bool = False) -> Iterator[Path]:
    """Makes a new folder the working directory. All clusters are stopped at the end."""
    # The loopback is down after `unshare -n`. Elsewhere it is up, and this may be forbidden.
    with suppress(OSError):
        run("ip", "link", "set", "lo", "up")
    resource.setrlimit(resource.RLIMIT_NOFILE, (resource.getrlimit(resource.RLIMIT_NOFILE)[1],) * 2)
    work = Path(tempfile.mkdtemp(prefix="trine-bench-", dir=os.environ.get("TMPDIR", "/var/tmp")))
    work.chmod(0o755)
    os.chdir(work)
    with cleanup:
        if keep:
            cleanup.callback(print, f"the logs are in {work}", file=sys.stderr)
        else:
            cleanup.callback(shutil.rmtree, work)
        yield work


class Cluster:
    """Is started by `up`, `clone` or `solo`, or by `init` and a `start_node` for each node."""

    def __init__(self, program: str, folder: str = "c") -> None:
        self.program, self.folder = program, Path(folder).absolute()
        self.log = self.folder.with_suffix(".log")
        # The arguments with which a command finds the cluster.
        self.target = [f"--dir={self.folder}"]
        self.is_local = False
        self.agents: list[subprocess.Popen[bytes]] = []
        cleanup.callback(self.down)

    def up(self, *settings: str, engine: str = "postgres") -> str:
        """Starts three nodes on the loopback, and returns the writer's URI once they are healthy."""
        self.is_local = True
        return str(self.ask("local", "up", "--engine", engine, *(f"--set={s}" for s in settings))["writer"])

    def clone(self, parent: "Cluster") -> str:
        self.is_local = True
        return str(self.ask("clone", f"--of={parent.folder}")["writer"])

    def init(self, addresses: Sequence[str], *options: str) -> None:
        """Only creates the nodes' files. This is for other addresses, `--follow` and restores."""
        nodes = (f"--node=n{n}={address},zone=z{n}" for n, address in enumerate(addresses, 1))
        run(self.program, "init", "--cluster", self.folder.name, "--out", self.folder, *nodes, *options)
        self.target = [f"--dir={self.folder}/n1"]

    def start_node(self, name: str, prefix: Sequence[str] = ()) -> None:
        self.spawn(*prefix, self.program, "agent", "--config", self.folder / name / "trine.toml")

    def solo(self, *store: str, mode: str = "--solo", address: str = "127.0.0.1", **options: Any) -> None:
        """Starts an instance of a group of one, or its replica, and does not wait for it."""
        self.spawn(self.program, "agent", mode, *store, *self.target, "--address", address, **options)

    def spawn(self, *command: str | Path, **options: Any) -> None:
        with self.log.open("a") as log:
            self.agents.append(subprocess.Popen(command, stdout=log, stderr=log, **options))

    def kill(self) -> None:
        """Kills the agents that `solo` or `start_node` has started. Their guards end the databases."""
        for agent in self.agents:
            agent.kill()
            agent.wait()

    def down(self, *options: str) -> None:
        for agent in reversed(self.agents):
            agent.terminate()
            agent.wait()
        if self.is_local and self.folder.exists():
            self.trine("local", "down", *options)

    def trine(self, *arguments: str, **options: Any) -> str:
        return run(self.program, *arguments, *self.target, **options)

    def ask(self, *arguments: str) -> Any:
        return json.loads(self.trine(*arguments, "--json"))

    def status(self) -> Any:
        """Is empty if no agent answers. The exit code is ignored, since it also reports bad health."""
        command = [self.program, "status", "--json", *self.target]
        return json.loads(subprocess.run(command, capture_output=True, check=False).stdout or "{}")

    def wait(self, probe: Callable[[], Any], every: float = 0.5, patience: float = 86_400) -> Any:
        """Like `wait`, but gives up if the agent that was started last has ended."""

        def checked() -> Any:
            if self.agents and self.agents[-1].poll() is not None:
                raise RuntimeError(f"the agent has ended: {self.log.read_text()[-5000:]}")
            return probe()

        return wait(checked, every, patience)

    def wait_healthy(self) -> Any:
        return self.wait(lambda: (status := self.status()).get("health") == "healthy" and status, 0.5, 300)

    def nodes(self, role: str) -> list[Any]:
        """Waits until the cluster is healthy, and returns the status of the nodes with this role."""
        return [node for node in self.wait_healthy()["nodes"] if node["role"] == role]

    def writer(self) -> str:
        return str(self.wait(lambda: self.ask("endpoints"))["writer"])

    def password(self) -> str:
        return str(tomllib.loads((self.folder / "n1/secrets.toml").read_text())["app_password"])


def argument_parser(description: str | None) -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(description=description)
    parser.add_argument("trine", type=os.path.abspath)
    parser.add_argument("engine", choices=["postgres", "mariadb"])
    parser.add_argument("--set", action="append", default=[], metavar="KEY=VALUE", help="a setting of trine")
    parser.add_argument("--keep", action="store_true", help="keep the cluster's folder, with its logs")
    return parser


@contextmanager
def local_cluster(args: argparse.Namespace, *settings: str) -> Iterator[Cluster]:
    """Runs the cluster that the arguments of `argument_parser` ask for, and shows its warnings at the end."""
    with workspace(keep=args.keep):
        cluster = Cluster(args.trine)
        cleanup.callback(subprocess.run, "grep -sh ' WARN ' c/n*/log/agent.log >&2", shell=True, check=False)
        cluster.up(*settings, *args.set, engine=args.engine)
        yield cluster


def print_row(*cells: object) -> None:
    print("|", " | ".join(map(str, cells)), "|", flush=True)
