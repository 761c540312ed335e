"""Measures how long a group of one is down after the loss of its machine, with the default lease.

Needs root. Usage: python3 solo.py TRINE [SCALE [ROUNDS]]    (pgbench's scale 67 is 1 GB)
"""

import os
import shutil
import sys
import time

from cluster import Cluster, run, workspace

WRITE = ["-c", "create table if not exists t as select 1 n", "-c", "update t set n = n + 1"]


def main(program: str, scale: str = "67", rounds: str = "3") -> None:
    with workspace() as work:
        os.mkdir("store")
        store = [f"--store={work}/store", "--key-file=store.key"]
        run(program, "store", "init", *store)
        store.append("--set=store.backup_mb_s=100000")
        old = Cluster(program, "0")
        old.solo(*store)
        uri = old.writer()
        old.wait(lambda: run("psql", "-X", uri, *WRITE))
        run("pgbench", "-iq", "-IdtGvp", f"-s{scale}", uri)
        for number in range(1, int(rounds) + 1):
            old.trine("backup")
            os.sync()
            old.kill()
            new = Cluster(program, str(number))
            new.solo(*store)
            began = time.monotonic()
            new.wait(lambda: run("psql", "-X", uri, *WRITE), every=0.05)
            print(f"Round {number}: writes again after {time.monotonic() - began:.1f} s", flush=True)
            shutil.rmtree(old.folder)
            old = new
        print(old.trine("events"))


main(os.path.abspath(sys.argv[1]), *sys.argv[2:])
