"""Runs all tests in the order of their cost, and goes on where the last run has stopped.

The record has the result of each test and command, and the sources that it ran on.
"""

import argparse
import fcntl
import hashlib
import math
import os
import random
import subprocess
import sys
import time
from collections.abc import Iterator
from dataclasses import dataclass, field
from pathlib import Path

TIER = ["bash", "scripts/test-tier.sh"]
TARGET = Path(os.environ.get("CARGO_TARGET_DIR", "target"))
# A slice ends between two batches. At the end of each, processors wait for its last test.
BATCH = 4 * len(os.sched_getaffinity(0))
# Without a time limit, only the length of a command's argument limits a batch.
LONG_BATCH = 100
# The scenarios of MariaDB, of which a few do not have it in their names.
MARIADB = "mariadb|semisync_repairs::a_|runs_no_events|gtid_domain"
# These scenarios choose their servers themselves, so another version of a database changes nothing for them.
OWN_SERVERS = (
    "versions::|mixed_cluster|package::|presets::|in_containers|^harness::|harness_faults::|logical_slots::"
    "|postgres_lives|postgres_18|[0-9]_moves_into|upgrades::soak::|upgrades::postgres_"
    "|same_answers::|upgraded_too_far"
)


@dataclass
class Part:
    """A shell command, or with a `tier` the tests that a filter of nextest chooses."""

    name: str
    what: str
    tier: str = ""
    variables: dict[str, str] = field(default_factory=dict)


def parts(is_long: bool = False) -> Iterator[Part]:
    yield Part("lint", "make lint")
    yield Part("test", "TRINE_TEST_STRICT=1 make test")
    yield Part("cargo", "cargo test")
    yield Part("scripts", "python3 -B -m unittest discover scripts/tests")
    slow, soak = "binary(faults) or binary(engines) or test(/(^|::)slow::/)", "test(/(^|::)soak::/)"
    seeds = {"TRINE_SIM_SEEDS": os.environ.get("TRINE_SIM_SEEDS", "1000")} if is_long else {}
    # In the tier soak, some of the other tests make more rounds.
    yield Part("slow", f"not {soak}", "soak", seeds) if is_long else Part("slow", slow, "slow")
    yield Part("console", "bash scripts/console.sh --test")
    yield Part("soak", soak, "soak", seeds)
    again, path = f"binary(faults) and not test(/{OWN_SERVERS}/) and ", os.environ["PATH"]
    # trine and the harness take the newest PostgreSQL, but the first clients and MariaDB in PATH.
    for version in ["17", "18", "19"]:
        variables = {"PATH": f"/var/cache/trine-postgresql-{version}/bin:{path}"}
        chosen = f"not test(/{MARIADB}|mysql|volume|redis/)"
        yield Part(f"postgres-{version}", again + chosen, "soak", variables)
    # The second variable leads the plain servers to their plugins. trine does not pass it on.
    folder = "/var/cache/trine-mariadb-11"
    variables = {"PATH": f"{folder}/bin:{path}", "MY_BASEDIR_VERSION": folder}
    yield Part("mariadb-11", again + f"test(/{MARIADB}/)", "soak", variables)
    torture = f"make torture SEED={random.randrange(32768)} ENGINE="
    for version in ["8.0", "8.4"]:
        variables = {"TRINE_TEST_MYSQL": f"/var/cache/trine-mysql-{version}"}
        yield Part(f"mysql-{version}", again + "test(/mysql/)", "soak", variables)
        yield Part(f"torture-mysql-{version}", torture + "mysql", variables=variables)
    for engine in ["postgres", "mariadb", "mysql", "redis"]:
        yield Part(f"torture-{engine}", torture + engine)
    yield Part("aws", "make test-aws")
    for engine in ["postgres", "mariadb"]:
        yield Part(f"kubernetes-{engine}", f"make demo-kubernetes ENGINE={engine}")
    yield Part("chart", "bash scripts/test-chart.sh")
    yield Part("fuzz", "make fuzz")


def sources() -> str:
    """The commit, with a hash of the changes that are not committed."""
    commit = subprocess.check_output(["git", "rev-parse", "--short", "HEAD"], text=True).strip()
    new = "git ls-files --others --exclude-standard | git hash-object --stdin-paths"
    changes = subprocess.check_output(f"git diff HEAD && {new}", shell=True)
    return f"{commit}+{hashlib.sha256(changes).hexdigest()[:8]}" if changes else commit


class Record:
    """The results of one round. A later line replaces an earlier one."""

    def __init__(self, path: Path, is_fresh: bool) -> None:
        self.file = path.open("a+")
        try:
            fcntl.flock(self.file, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            sys.exit(f"error: another run uses {path}: wait for its end")
        text = b"" if is_fresh else path.read_bytes()
        # A killed run may have left half a line.
        self.file.truncate(text.rfind(b"\n") + 1)
        rows = [line.split("\t") for line in path.read_text().splitlines()]
        self.results = {(row[2], row[3]): (row[0], row[1]) for row in rows if len(row) == 4}
        self.sources, self.has_grown = sources(), False

    def is_due(self, part: Part, test: str) -> bool:
        """A failure is a bug report, so only other sources get another try."""
        result, ran_on = self.results.get((part.name, test), ("", ""))
        return result != "passed" and ran_on != self.sources

    def add(self, part: Part, test: str, result: str) -> None:
        self.results[part.name, test] = result, self.sources
        self.has_grown = True
        print(result, self.sources, part.name, test, sep="\t", file=self.file, flush=True)


def run_batch(part: Part, tests: list[str], record: Record) -> None:
    variables = os.environ | part.variables
    if not part.tier:
        code = subprocess.call(part.what, shell=True, env=variables)
        record.add(part, "", "failed" if code else "passed")
        return
    table = TARGET / f"test-times-{part.tier}.tsv"
    table.unlink(missing_ok=True)
    chosen = " or ".join("package(={}) and test(={})".format(*test.split()) for test in tests)
    try:
        subprocess.call([*TIER, part.tier, "-E", chosen], env=variables)
    finally:
        # The tests that have ended before Ctrl-C count, too.
        for line in table.read_text().splitlines()[1:] if table.exists() else []:
            *_, package, name, result = line.split("\t")
            record.add(part, f"{package} {name}", result)
    if not table.exists():
        sys.exit("error: the tests could not begin. Mend the error above, and run this again")
    for test in tests:
        # A test that hung was killed before it had a result.
        if record.is_due(part, test):
            record.add(part, test, "failed")


def run_part(part: Part, record: Record, deadline: float) -> bool:
    """Returns whether the part has come to its end."""
    tests = [""]
    if part.tier:
        tests = subprocess.check_output([*TIER, part.tier, "--list", "-E", part.what], text=True).splitlines()
    # A failed test that is renamed could never pass.
    for gone in [key for key in record.results if key[0] == part.name and key[1] not in tests]:
        del record.results[gone]
    due = [test for test in tests if record.is_due(part, test)]
    size = BATCH if math.isfinite(deadline) else max(BATCH, LONG_BATCH)
    for first in range(0, len(due), size):
        if record.has_grown and time.monotonic() >= deadline:
            return False
        print(f"\n==> {part.name}: {len(due) - first} of {len(tests)} to go", flush=True)
        run_batch(part, due[first : first + size], record)
    return True


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--minutes", type=float, default=float("inf"), help="begin nothing after this time")
    parser.add_argument("--fresh", action="store_true", help="forget the record")
    parser.add_argument("--part", choices=[part.name for part in parts()], help="run only this part")
    parser.add_argument("--long", action="store_true", help="more seeds and rounds, all on a real disk")
    args = parser.parse_args()
    name = ("soak" if args.long else "test-all") + (f"-{args.part}" if args.part else "")
    deadline, path = time.monotonic() + 60 * args.minutes, TARGET / f"{name}.tsv"
    if not Path(".git").exists():
        sys.exit("error: these tests build earlier releases, so they need a git clone. `make test` does not")
    subprocess.check_call([*TIER, "--check"])
    TARGET.mkdir(parents=True, exist_ok=True)
    record = Record(path, args.fresh)
    chosen = [part for part in parts(args.long) if args.part in (None, part.name)]
    is_complete = all(run_part(part, record, deadline) for part in chosen)

    failed = [" ".join(key) for key, (result, _) in record.results.items() if result != "passed"]
    older = sum(ran_on != record.sources for _, ran_on in record.results.values())
    if is_complete and not failed:
        # Otherwise the next run would pass without a test.
        path = path.replace(path.with_suffix(".done.tsv"))
    print(f"\n==> The record is {path}", *(f"FAILED: {name}" for name in failed), sep="\n")
    if failed:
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
