"""Compares eventual and strong reads at the reader endpoints, beside writers at a fixed rate.

Needs root, and pgbench or sysbench. Usage: unshare -n python3 reads.py TRINE postgres|mariadb
"""

import argparse
import asyncio
import random
import re
import time
from statistics import median, quantiles
from typing import NamedTuple

from cluster import (
    READER_PORT,
    WRITER_PORT,
    argument_parser,
    local_cluster,
    print_row,
    run,
)
from wire import Address, connect

WRITERS, TRIES = 4, 1000


class Round(NamedTuple):
    figures: dict[str, float]
    stale: int


def tool(address: Address) -> list[str]:
    host, port, password = address.host, address.port, address.password
    if address.engine == "postgres":
        return ["pgbench", f"postgresql://app:{password}@{host}:{port}/app?sslmode=disable"]
    login = [f"host={host}", f"port={port}", "user=app", f"password={password}", "db=app"]
    table = ["--table-size=100000", "--rand-type=uniform"]
    return ["sysbench", "oltp_point_select", *table, *(f"--mysql-{option}" for option in login)]


async def prepare(writer: Address, readers: list[Address]) -> None:
    async with connect(writer) as client:
        await client.query("create table counters (id int primary key, n int)")
        run(*tool(writer), "--initialize" if writer.engine == "postgres" else "prepare")
        await client.query("insert into counters values " + ",".join(f"({i}, 0)" for i in range(WRITERS + 1)))
    for reader in readers:
        async with connect(reader) as client:
            while not await client.query("select n from counters where id = 0"):
                await asyncio.sleep(0.1)


async def read_rate(address: Address, clients: int, seconds: int, *, prepared: bool) -> float:
    if address.engine == "postgres":
        options = ["-nS", f"-c{clients}", f"-T{seconds}", "-Mprepared" if prepared else "-Msimple"]
        pattern = r"tps = ([\d.]+)"
    else:
        mode = "auto" if prepared else "disable"
        options = [f"--threads={clients}", f"--time={seconds}", f"--db-ps-mode={mode}", "run"]
        pattern = r"transactions: +\d+ +\(([\d.]+)"
    return float(re.findall(pattern, await asyncio.to_thread(run, *tool(address), *options))[-1])


async def write(address: Address, row: int, rate: float, latencies: list[float], stop: asyncio.Event) -> None:
    async with connect(address) as client:
        due = time.monotonic() + row / WRITERS / rate
        while not stop.is_set():
            await asyncio.sleep(due - time.monotonic())
            began = time.monotonic()
            await client.query(f"update counters set n = n + 1 where id = {row}")
            latencies.append(time.monotonic() - began)
            # A writer that has fallen behind must not burden the next measurement with its backlog.
            due = max(due + 1 / rate, began - 0.1)


async def stale_reads(writer: Address, reader: Address, tries: int) -> int:
    stale = 0
    async with connect(writer) as writing, connect(reader) as reading:
        for value in random.sample(range(2**31), tries):
            await writing.query(f"update counters set n = {value} where id = 0")
            stale += int(await reading.query("select n from counters where id = 0")) != value
    return stale


async def measure(args: argparse.Namespace, writer: Address, readers: list[Address], tries: int) -> Round:
    latencies: list[float] = []
    stop = asyncio.Event()
    rows = range(1, WRITERS + 1)
    writers = asyncio.gather(*(write(writer, row, args.writes / WRITERS, latencies, stop) for row in rows))
    try:
        # The writers log in, and a new setting reaches all nodes.
        await asyncio.sleep(1)
        latencies.clear()
        began = time.monotonic()
        shares = zip(readers, split(args.readers, len(readers)), strict=True)
        loads = [read_rate(reader, n, args.seconds, prepared=args.prepared) for reader, n in shares if n]
        rate = sum(await asyncio.gather(*loads))
        figures = {
            f"reads a second of {args.readers} readers": rate,
            "commits a second beside them": len(latencies) / (time.monotonic() - began),
            "a commit's median, ms": 1000 * median(latencies),
            "a commit's 99th percentile, ms": 1000 * quantiles(latencies, n=100, method="inclusive")[-1],
        }
        figures["one reader's mean, ms"] = 1000 / await read_rate(readers[0], 1, 1, prepared=args.prepared)
        return Round(figures, await stale_reads(writer, readers[0], tries))
    finally:
        stop.set()
        await writers


def split(total: int, parts: int) -> list[int]:
    return [(total + part) // parts for part in range(parts)]


def report(results: dict[str, list[Round]]) -> None:
    ratio_titles = ["ratio", "range of the ratios"] if len(results) == 2 else []
    print_row("", *results, *ratio_titles)
    print("|---|" + "---:|" * (len(results) + len(ratio_titles)))
    for title in next(iter(results.values()))[0].figures:
        columns = [[one.figures[title] for one in rounds] for rounds in results.values()]
        cells = [format(median(column), ".2f" if title.endswith("ms") else ",.0f") for column in columns]
        if ratio_titles:
            ratios = [strong / eventual for eventual, strong in zip(*columns, strict=True)]
            cells += [f"{median(ratios):.2f}", f"{min(ratios):.2f} to {max(ratios):.2f}"]
        print_row(title, *cells)
    stale = [sum(one.stale for one in rounds) for rounds in results.values()]
    print_row(f"stale reads in {TRIES:,}", *stale, *("" for _ in ratio_titles))


async def main(args: argparse.Namespace) -> None:
    modes = ["default"] if args.default_only else ["eventual", "strong"]
    results: dict[str, list[Round]] = {mode: [] for mode in modes}
    with local_cluster(args) as cluster:
        [primary], standbys, password = cluster.nodes("primary"), cluster.nodes("standby"), cluster.password()
        writer = Address(args.engine, primary["address"], WRITER_PORT, password)
        readers = [Address(args.engine, node["address"], READER_PORT, password) for node in standbys]
        await prepare(writer, readers)
        for tries in split(TRIES, args.rounds):
            for mode in modes:
                if not args.default_only:
                    cluster.trine("set", f"endpoint.reader_consistency={mode}")
                results[mode].append(await measure(args, writer, readers, tries))
            modes.reverse()
            readers.reverse()
        report(results)


if __name__ == "__main__":
    parser = argument_parser(__doc__)
    parser.add_argument("--default-only", action="store_true", help="set no mode, as to compare two builds")
    parser.add_argument("--prepared", action="store_true", help="read with prepared statements")
    parser.add_argument("--readers", type=int, default=32)
    parser.add_argument("--writes", type=int, default=100, help="commits a second of all writers together")
    parser.add_argument("--rounds", type=int, default=4)
    parser.add_argument("--seconds", type=int, default=3, help="of the readers' load, per round and mode")
    asyncio.run(main(parser.parse_args()))
