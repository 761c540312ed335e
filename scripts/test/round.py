"""Runs each test once, and goes on where the last run has stopped.

The record has the result of each test and command, and the sources that it ran on.
"""

import argparse
import fcntl
import hashlib
import math
import os
import random
import shlex
import subprocess
import sys
import time
import zlib
from collections.abc import Iterator
from dataclasses import dataclass, field
from pathlib import Path

TIER = ["bash", "scripts/test/tier.sh"]
TARGET = Path(os.environ.get("CARGO_TARGET_DIR", "target"))
# A slice ends between two batches. At the end of each, processors wait for its last test.
BATCH = 8 * len(os.sched_getaffinity(0))
# Without a time limit, only the length of a command's argument limits a batch.
LONG_BATCH = 500


@dataclass
class Part:
    """A shell command, or else the tests that a filter of nextest chooses."""

    name: str
    command: str = ""
    tests: str = ""
    variables: dict[str, str] = field(default_factory=dict)


def read_list(name: str) -> list[list[str]]:
    lines = Path(f"tests/lists/{name}.txt").read_text().splitlines()
    return [line.split() for line in lines if line and not line.startswith("#")]


def torture(version: str, faults: int, restores: int) -> Part:
    size = f"SEED={random.randrange(32768)} FAULTS={faults} RESTORES={restores}"
    return Part(f"torture-{version}", f"make torture VERSION={version} {size}")


def parts(is_soak: bool) -> Iterator[Part]:
    versions = read_list("versions")
    short_lists = {
        line[0]: " or ".join("package(={}) and test(/^{}/)".format(*test) for test in read_list(line[0]))
        for line in versions
    }
    if not is_soak:
        yield Part("lint", "make lint")
        yield Part("test", "TRINE_TEST_STRICT=1 make test && cargo test --workspace --doc")
        yield Part("scripts", "python3 -B -m unittest discover scripts/test")
    for line in versions:
        for version in line:
            yield Part(version, tests=short_lists[line[0]], variables={"TRINE_TEST_VERSION": version})
    slow = "(binary(scenarios) or binary(engines) or test(/slow::/))"
    others = f"not ({' or '.join(short_lists.values())})"
    if is_soak:
        seeds = {"TRINE_SIM_SEEDS": os.environ.get("TRINE_SIM_SEEDS", "1000")}
        yield Part("scenarios", tests=others, variables=seeds)
        yield from (torture(version, 100, 50) for line in [*versions, ["redis"]] for version in line)
        yield Part("fuzz", "make fuzz")
        return
    yield Part("scenarios", tests=f"{slow} and {others}")
    yield from (torture(line[-1], 30, 3) for line in versions if line[0] != "mysql")
    yield Part("console", "bash scripts/build/console.sh --test")
    yield Part("aws", "make test-aws")
    # The scripts would compile the program once more, with other features.
    program = shlex.quote(f"{TARGET}/release/trine")
    built = f"cargo build --release --workspace --bin trine && TRINE_BIN={program}"
    for engine in ["postgres", "mariadb"]:
        yield Part(f"kubernetes-{engine}", f"{built} make demo-kubernetes ENGINE={engine}")
    yield Part("chart", f"{built} bash scripts/test/chart.sh")


def sources() -> str:
    """The commit, with a hash of the changes that are not committed."""
    commit = subprocess.check_output(["git", "rev-parse", "--short", "HEAD"], text=True).strip()
    new = "git ls-files --others --exclude-standard | git hash-object --stdin-paths"
    changes = subprocess.check_output(f"git diff HEAD && {new}", shell=True)
    return f"{commit}+{hashlib.sha256(changes).hexdigest()[:8]}" if changes else commit


class Record:
    """The number of a round, and then its results. A later line replaces an earlier one."""

    def __init__(self, path: Path, is_fresh: bool, number: int | None) -> None:
        self.file = path.open("a+")
        try:
            fcntl.flock(self.file, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            sys.exit(f"error: another run uses {path}: wait for its end")
        # A killed run may have left half a line.
        self.file.truncate(path.read_bytes().rfind(b"\n") + 1)
        lines, done = path.read_text().splitlines(), path.with_suffix(".done.tsv")
        if is_fresh or not lines:
            last = lines or (done.read_text().splitlines() if done.exists() else [])
            # Otherwise each new clone would give a test the same version.
            following = int(last[0]) + 1 if last else random.randrange(1000)
            lines = [str(following if number is None else number)]
            self.file.truncate(0)
            print(*lines, file=self.file, flush=True)
        self.number = int(lines[0])
        if number not in (None, self.number):
            sys.exit(f"error: {path} is the record of round {self.number}. FRESH=1 begins another round")
        rows = [line.split("\t") for line in lines[1:]]
        self.results = {(row[2], row[3]): (row[0], row[1]) for row in rows}
        self.sources, self.has_grown = sources(), False

    def is_due(self, part: Part, test: str) -> bool:
        """A failure is a bug report, so only other sources get another try."""
        result, ran_on = self.results.get((part.name, test), ("", ""))
        return result != "passed" and ran_on != self.sources

    def add(self, part: Part, test: str, result: str, *details: str) -> None:
        self.results[part.name, test] = result, self.sources
        self.has_grown = True
        print(result, self.sources, part.name, test, *details, sep="\t", file=self.file, flush=True)


def run_batch(part: Part, tier: str, tests: list[str], record: Record) -> None:
    variables = os.environ | part.variables
    if part.command:
        began = time.monotonic()
        code = subprocess.call(part.command, shell=True, env=variables)
        record.add(part, "", "failed" if code else "passed", "", f"{time.monotonic() - began:.2f}")
        return
    # A test that somebody runs beside the round must not empty this table.
    table = Path(record.file.name).with_suffix(".batch").resolve()
    variables |= {"TRINE_TEST_TIMES": str(table), "TRINE_TEST_ROUND": str(record.number)}
    table.unlink(missing_ok=True)
    chosen = " or ".join("package(={}) and test(={})".format(*test.split()) for test in tests)
    try:
        subprocess.call([*TIER, tier, "-E", chosen], env=variables)
    finally:
        # The tests that have ended before Ctrl-C count, too.
        for line in table.read_text().splitlines()[1:] if table.exists() else []:
            *times, package, name, result, versions = line.split("\t")
            record.add(part, f"{package} {name}", result, versions, *times)
    if not table.exists():
        sys.exit("error: the tests could not begin. Mend the error above, and run this again")
    for test in tests:
        # A test that hung was killed before it had a result.
        if record.is_due(part, test):
            record.add(part, test, "failed")


def run_part(part: Part, args: argparse.Namespace, record: Record, deadline: float) -> bool:
    """Returns whether the part has come to its end."""
    tests = [""]
    if part.tests:
        tests = subprocess.check_output([*TIER, args.tier, "--list", "-E", part.tests], text=True).splitlines()
    # A failed test that is renamed could never pass.
    for gone in [key for key in record.results if key[0] == part.name and key[1] not in tests]:
        del record.results[gone]
    # The hash mixes the features, so that each slice and each share has some of all.
    hashes = {test: zlib.crc32(f"{part.name} {test}".encode()) for test in tests}
    mine = [test for test in tests if hashes[test] % args.shares == args.share % args.shares]
    due = sorted((test for test in mine if record.is_due(part, test)), key=hashes.__getitem__)
    size = BATCH if math.isfinite(deadline) else max(BATCH, LONG_BATCH)
    for first in range(0, len(due), size):
        if record.has_grown and time.monotonic() >= deadline:
            return False
        print(f"\n==> Round {record.number}, {part.name}: {len(due) - first} of {len(mine)} to go", flush=True)
        run_batch(part, args.tier, due[first : first + size], record)
    return True


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("tier", choices=["round", "soak"], help="a soak has long doses, on a real disk")
    parser.add_argument("--minutes", type=float, default=float("inf"), help="begin nothing after this time")
    parser.add_argument("--fresh", action="store_true", help="forget the record")
    parser.add_argument("--round", type=int, help="the number of a new round, which chooses the versions")
    parser.add_argument("--part", help="run only this part")
    parser.add_argument("--shares", type=int, default=1, help="divide the tests among so many machines")
    parser.add_argument("--share", type=int, default=0, help="the number of this machine")
    args = parser.parse_args()
    known = list(parts(args.tier == "soak"))
    chosen = [part for part in known if args.part in (None, part.name)]
    if not chosen:
        parser.error(f"there is no part {args.part}. The parts are {', '.join(part.name for part in known)}")
    name = args.tier + (f"-{args.part}" if args.part else "")
    deadline, path = time.monotonic() + 60 * args.minutes, TARGET / f"{name}.tsv"
    if not Path(".git").exists():
        sys.exit("error: these tests build earlier releases, so they need a git clone. `make test` does not")
    subprocess.check_call([*TIER, "--check"])
    TARGET.mkdir(parents=True, exist_ok=True)
    record = Record(path, args.fresh, args.round)
    is_complete = all(run_part(part, args, record, deadline) for part in chosen)

    failed = [" ".join(key) for key, (result, _) in record.results.items() if result != "passed"]
    older = sum(ran_on != record.sources for _, ran_on in record.results.values())
    if is_complete and not failed:
        # Otherwise the next run would pass without a test.
        path = path.replace(path.with_suffix(".done.tsv"))
    print(f"\n==> The record is {path}", *(f"FAILED: {name}" for name in failed), sep="\n")
    if failed:
        print(f"To run one again as it ran here: make test-all ROUND={record.number} ONLY=NAME")
        print("What has failed runs again when the sources have changed, or its line is deleted.")
    if older:
        print(f"{older} results are of other sources than {record.sources}.")
    ended = f"The round is complete. {'FRESH=1' if failed else 'The next run'} begins a new one."
    print(ended if is_complete else "NOT COMPLETE: the time is over. The same command goes on from here.")
    print(f"{len(record.results) - len(failed)} passed, {len(failed)} failed")
    return 1 if failed else 0


if __name__ == "__main__":
    try:
        sys.exit(main())
    except subprocess.CalledProcessError as error:
        sys.exit(error.returncode)
    except KeyboardInterrupt:
        sys.exit("Interrupted. The same command goes on from here.")
