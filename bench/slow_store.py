"""Measures a group of one on an S3 mock that takes 25 ms for each request.

Counts the requests of an idle instance, a waiting one and a replica. Then cuts the log of 86,400 commits into
as many pieces, as a quiet day leaves it, and times a takeover. JOINED is how many of its hours are joined.

With `busy` instead, a request takes 100 ms. The script then measures how fast the log of a bulk load is
shipped, and times a takeover with and without two million earlier pieces.

Needs root, libzstd and the package cryptography. Usage: unshare -n python3 slow_store.py TRINE JOINED|busy
"""

# mypy: disable-error-code="import-not-found"

import asyncio
import bisect
import collections
import ctypes
import json
import os
import sys
import threading
import time
from itertools import pairwise
from pathlib import Path
from urllib.parse import parse_qsl, unquote

from cluster import Cluster, run, workspace
from cryptography.hazmat.primitives.ciphers.aead import AESGCM
from cryptography.hazmat.primitives.hashes import SHA256
from cryptography.hazmat.primitives.kdf.hkdf import HKDF

DAY = 86_400
TRINE, IS_BUSY = os.path.abspath(sys.argv[1]), sys.argv[2] == "busy"
JOINED = 0 if IS_BUSY else int(sys.argv[2])
STORE = ["--store", "s3://b?endpoint=http://127.0.0.1:9000", "--key-file", "store.key"]
CREATED = time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime())
zstd = ctypes.CDLL("libzstd.so.1")
objects: dict[str, bytes] = {}
names: list[str] = []
counts: collections.Counter[tuple[str, str]] = collections.Counter()


def listing(query: dict[str, str]) -> str:
    if "delimiter" in query:
        tops = {name.split("/")[0] for name in names}
        return "".join(f"<CommonPrefixes><Prefix>{top}/</Prefix></CommonPrefixes>" for top in tops)
    prefix = query.get("prefix", "")
    at = bisect.bisect(names, max(prefix, query.get("start-after", ""), query.get("continuation-token", "")))
    page = [name for name in names[at : at + 1000] if name.startswith(prefix)]
    entry = "<Contents><Key>{}</Key><Size>{}</Size><LastModified>{}</LastModified></Contents>"
    more = f"<NextContinuationToken>{page[-1]}</NextContinuationToken>" if len(page) == 1000 else ""
    return "".join(entry.format(name, len(objects[name]), CREATED) for name in page) + more


def answer(method: str, target: str, headers: dict[str, str], body: bytes) -> tuple[str, bytes]:
    name, _, query = target.removeprefix("/b/").partition("?")
    name = unquote(name)
    counts[headers["authorization"].split("=")[1].split("/")[0], "LIST" if query else method] += 1
    if query:
        return "200 OK", f"<ListBucketResult>{listing(dict(parse_qsl(query)))}</ListBucketResult>".encode()
    if method == "PUT":
        if name in objects:
            return "412 Exists", b""
        objects[name] = body
        bisect.insort(names, name)
    elif name not in objects:
        return "404 Missing", b""
    elif method == "DELETE":
        del objects[name], names[bisect.bisect_left(names, name)]
    elif "range" in headers:
        first, last = map(int, headers["range"].removeprefix("bytes=").split("-"))
        part, size = objects[name][first : last + 1], len(objects[name])
        return f"206 Part\r\ncontent-range: bytes {first}-{first + len(part) - 1}/{size}", part
    return "200 OK", objects[name] if method == "GET" else b""


async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    try:
        while True:
            first, *lines = (await reader.readuntil(b"\r\n\r\n")).decode().strip().split("\r\n")
            method, target, _ = first.split()
            headers = dict(line.split(": ", 1) for line in lines)
            body = await reader.readexactly(int(headers.get("content-length", 0)))
            await asyncio.sleep(0.1 if IS_BUSY else 0.025)
            head, body = answer(method, target, headers, body)
            writer.write(f"HTTP/1.1 {head}\r\netag: e\r\ncontent-length: {len(body)}\r\n\r\n".encode() + body)
    except (asyncio.IncompleteReadError, ConnectionError):
        writer.close()


def cut_log_into_a_day() -> None:
    pieces = [name for name in names if "/log/" in name]
    folder, (first, _, epoch, _) = os.path.dirname(pieces[0]), os.path.basename(pieces[0]).split("-")
    key, start, log = bytes.fromhex(Path("store.key").read_text().split()[-1]), int(first, 16), bytearray()
    header, buffer = objects[pieces[0]][:32], ctypes.create_string_buffer(8 << 20)

    def cipher(stored: bytes) -> AESGCM:
        return AESGCM(HKDF(SHA256(), 32, stored[8:32], b"TRS1").derive(key))

    def unpack(name: str, stored: bytes) -> bytes:
        packed = cipher(stored).decrypt(bytes(12), stored[32:], name.encode())
        return ctypes.string_at(buffer, zstd.ZSTD_decompress(buffer, len(buffer), packed, len(packed)))

    for name in pieces:
        begin, end = (int(offset, 16) - start for offset in os.path.basename(name).split("-")[:2])
        log[begin:end] = unpack(name, objects.pop(name))[begin - end :]
    manifest = max(name for name in names if "/bases/" in name)
    base = json.loads(unpack(manifest, objects[manifest]))["start"] - start
    seconds = [base + (len(log) - base) * second // DAY for second in range(DAY + 1)]
    hours, sealer = seconds[: JOINED * 3600 + 1 : 3600], cipher(header)
    for begin, end in [*pairwise(seconds), *pairwise(hours)]:
        name = f"{folder}/{start + begin:016x}-{start + end:016x}-{epoch}-0"
        size = zstd.ZSTD_compress(buffer, len(buffer), b"\0" + log[begin:end], end - begin + 1, 1)
        objects[name] = header + sealer.encrypt(bytes(12), ctypes.string_at(buffer, size), name.encode())
    names[:] = sorted(objects)
    print(f"{(len(log) - base) >> 20} MiB of log")


def start(name: str, mode: str = "--solo", address: str = "127.0.0.1") -> Cluster:
    """The mock counts the requests by the name in their credentials."""
    instance = Cluster(TRINE, name)
    instance.solo(*STORE, mode=mode, address=address, env={**os.environ, "AWS_ACCESS_KEY_ID": name})
    return instance


def sql(instance: Cluster, uri: str, statement: str) -> str:
    """Repeats the statement until it succeeds."""
    return str(instance.wait(lambda: [run("psql", "-XqAt", uri, "-c", statement)])[0])


def back_up(instance: Cluster) -> None:
    instance.wait(lambda: instance.ask("backup"))


def measure() -> None:
    idle = start("idle")
    uri = idle.writer()
    sql(idle, uri, "create table t (n int primary key)")
    others = [start("waiting", address="127.0.0.2"), start("replica", "--replica", "127.0.0.3")]
    time.sleep(20)
    counts.clear()
    time.sleep(90)
    print("requests in 90 s:", sorted(counts.items()))
    for other in others:
        other.down()
    commits = f"do $$ begin for n in 1..{DAY} loop insert into t values (n); commit; end loop; end $$"
    sql(idle, uri, commits)
    time.sleep(5)
    idle.kill()
    time.sleep(1)
    cut_log_into_a_day()
    counts.clear()
    begun = time.monotonic()
    rows = sql(start("next"), uri, "insert into t values (0) returning (select count(*) from t)")
    print(f"writes again after {time.monotonic() - begun:.1f} s, with {rows} rows:", sorted(counts.items()))


def measure_busy() -> None:
    instance = start("first")
    uri = instance.writer()
    sql(instance, uri, "select")
    begun = time.monotonic()
    # Messages make log faster than rows do, and leave the base backups small.
    load = "select max(pg_logical_emit_message(true, 'p', repeat(md5(n::text), 32768))) - '0/0'"
    end = int(sql(instance, uri, f"{load} from generate_series(1, 1000) n"))
    while max(int(name.split("/")[-1].split("-")[1], 16) for name in list(names) if "/log/" in name) < end:
        time.sleep(0.05)
    print(f"the log is shipped at {1000 * 2**20 / 1e6 / (time.monotonic() - begun):.0f} MB/s")
    back_up(instance)
    folder = os.path.dirname(next(name for name in names if "/log/" in name))
    for name, pieces in [("short", 0), ("long", 2_000_000)]:
        instance.kill()
        time.sleep(1)
        objects.update((f"{folder}/{n:016x}-{n + 1:016x}-1-1", b"") for n in range(pieces))
        names[:] = sorted(objects)
        begun = time.monotonic()
        instance = start(name)
        sql(instance, uri, f"create table {name} ()")
        print(f"with {pieces} earlier pieces, a takeover takes {time.monotonic() - begun:.1f} s")
        back_up(instance)


with workspace():
    loop = asyncio.new_event_loop()
    loop.run_until_complete(asyncio.start_server(serve, "127.0.0.1", 9000, backlog=1024))
    threading.Thread(target=loop.run_forever, daemon=True).start()
    os.environ.update(AWS_ACCESS_KEY_ID="init", AWS_SECRET_ACCESS_KEY="s")
    run(TRINE, "store", "init", *STORE)
    (measure_busy if IS_BUSY else measure)()
