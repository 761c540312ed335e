#!/usr/bin/env python3
"""Measures how long small commits to Redis on a volume wait while 300 MB are rewritten.

Needs root, redis-server and 6 GB in TMPDIR. Usage: bench/rewrite.py TRINE [ROUNDS]
"""

import os
import socket
import sys
import threading
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from urllib.parse import urlsplit

from cluster import Cluster, workspace

MEGABYTES = 300
WRITERS = 3


class Redis:
    def __init__(self, uri: str) -> None:
        parts = urlsplit(uri)
        self.stream = socket.create_connection((parts.hostname, parts.port or 0), 120).makefile("rwb")
        self.call(b"AUTH", (parts.password or "").encode())

    def call(self, *words: bytes) -> bytes:
        self.stream.write(b"*%d\r\n" % len(words) + b"".join(b"$%d\r\n%b\r\n" % (len(w), w) for w in words))
        self.stream.flush()
        return self.answer()

    def answer(self) -> bytes:
        """Reads one answer. Of a list, returns the last item."""
        line = self.stream.readline()
        if line.startswith(b"*"):
            return [self.answer() for _ in range(int(line[1:]))][-1]
        if line.startswith(b"$"):
            return self.stream.read(int(line[1:]) + 2)[:-2]
        if not line.startswith(b"+"):
            raise RuntimeError(f"Redis answers {line!r}")
        return line


def rewrite(redis: Redis) -> None:
    redis.call(b"BGREWRITEAOF")
    while b"aof_rewrite_in_progress:1" in (info := redis.call(b"INFO", b"persistence")):
        time.sleep(0.1)
    if b"aof_last_bgrewrite_status:ok" not in info:
        raise RuntimeError("the rewrite has failed")


def replace_file(redis: Redis) -> None:
    """Unlike Redis, writes as fast as the kernel allows."""
    new = Path(redis.call(b"CONFIG", b"GET", b"dir").decode()) / "bulk.new"
    with new.open("wb", buffering=0) as file:
        file.writelines([os.urandom(1_000_000)] * MEGABYTES)
        os.fsync(file.fileno())
    new.rename(new.with_suffix(""))


def idle(_: Redis) -> None:
    time.sleep(1)


def longest_commit(redis: Redis, stop: threading.Event) -> float:
    longest = 0.0
    while not stop.wait(0.005):
        began = time.monotonic()
        redis.call(b"SET", b"small", b"1")
        longest = max(longest, time.monotonic() - began)
    return longest


def measure(uri: str, load: Callable[[Redis], None]) -> None:
    stop = threading.Event()
    with ThreadPoolExecutor(WRITERS) as pool:
        writers = [pool.submit(longest_commit, Redis(uri), stop) for _ in range(WRITERS)]
        try:
            began = time.monotonic()
            load(Redis(uri))
            took = time.monotonic() - began
            # The old file is freed afterwards.
            time.sleep(2)
        finally:
            stop.set()
    longest = max(writer.result() for writer in writers)
    print(f"{load.__name__:12} took {took:4.1f} s, longest commit {longest:.2f} s", flush=True)


def main(program: str, rounds: str = "3") -> None:
    with workspace():
        uri = Cluster(program).up("preset=redis", engine="volume")
        redis = Redis(uri)
        redis.call(b"CONFIG", b"SET", b"auto-aof-rewrite-percentage", b"0")
        # Random values don't shrink, and the attempt would slow the rewrite down.
        redis.call(b"CONFIG", b"SET", b"rdbcompression", b"no")
        for batch in range(MEGABYTES):
            pairs = ((b"%d:%d" % (batch, key), os.urandom(1000)) for key in range(1000))
            redis.call(b"MSET", *(word for pair in pairs for word in pair))
        for load in [rewrite, replace_file] * int(rounds) + [idle]:
            measure(uri, load)
        print(f"load average {os.getloadavg()[0]:.1f}")


if __name__ == "__main__":
    if len(sys.argv) not in (2, 3):
        sys.exit(__doc__)
    main(os.path.abspath(sys.argv[1]), *sys.argv[2:])
