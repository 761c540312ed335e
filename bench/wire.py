"""Clients of PostgreSQL and MariaDB that cost little: no TLS, and only queries with one value or none."""

import asyncio
import hashlib
import hmac
import secrets
import struct
import time
from abc import ABC, abstractmethod
from base64 import b64decode, b64encode
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, closing
from dataclasses import dataclass
from functools import cache


@dataclass(frozen=True)
class Address:
    """Where the user `app` finds the database `app`."""

    engine: str
    host: str
    port: int
    password: str


class ServerError(Exception):
    """The server has answered with an error."""


def xor(left: bytes, right: bytes) -> bytes:
    return (int.from_bytes(left, "big") ^ int.from_bytes(right, "big")).to_bytes(len(left), "big")


@cache
def scram_client_key(password: bytes, salt: bytes, iterations: int) -> bytes:
    return hmac.digest(hashlib.pbkdf2_hmac("sha256", password, salt, iterations), b"Client Key", "sha256")


def native_proof(password: bytes, nonce: bytes) -> bytes:
    hashed = hashlib.sha1(password).digest()
    return xor(hashed, hashlib.sha1(nonce + hashlib.sha1(hashed).digest()).digest())


@dataclass
class Client(ABC):
    reader: asyncio.StreamReader
    writer: asyncio.StreamWriter
    # When the server's first message came.
    greeted: float = 0

    @abstractmethod
    async def log_in(self, password: bytes) -> None: ...

    @abstractmethod
    async def query(self, sql: str) -> bytes:
        """Returns the result's only value, which must be shorter than 251 bytes."""

    @abstractmethod
    def close(self) -> None: ...


class Postgres(Client):
    def send(self, kind: bytes, body: bytes) -> None:
        self.writer.write(kind + struct.pack("!I", len(body) + 4) + body)

    async def receive(self) -> tuple[bytes, bytes]:
        kind, length = struct.unpack("!cI", await self.reader.readexactly(5))
        body = await self.reader.readexactly(length - 4)
        if kind == b"E":
            raise ServerError(next(field[1:] for field in body.decode().split("\0") if field[0] == "M"))
        return kind, body

    async def until_ready(self) -> bytes:
        value = b""
        while (message := await self.receive())[0] != b"Z":
            if message[0] == b"D":
                value = message[1][6:]
        return value

    async def log_in(self, password: bytes) -> None:
        self.send(b"", struct.pack("!HH", 3, 0) + b"user\0app\0database\0app\0\0")
        if b"SCRAM-SHA-256\0" not in (await self.receive())[1]:
            raise NotImplementedError("the server does not offer SCRAM-SHA-256")
        self.greeted = time.monotonic()
        first = b"n=,r=" + secrets.token_hex(12).encode()
        self.send(b"p", b"SCRAM-SHA-256\0" + struct.pack("!I", len(first) + 3) + b"n,," + first)
        challenge = (await self.receive())[1][4:]
        nonce, salt, iterations = (field[2:] for field in challenge.split(b","))
        key, final = scram_client_key(password, b64decode(salt), int(iterations)), b"c=biws,r=" + nonce
        signature = hmac.digest(hashlib.sha256(key).digest(), b",".join([first, challenge, final]), "sha256")
        self.send(b"p", final + b",p=" + b64encode(xor(key, signature)))
        await self.until_ready()

    async def query(self, sql: str) -> bytes:
        self.send(b"Q", sql.encode() + b"\0")
        return await self.until_ready()

    def close(self) -> None:
        self.send(b"X", b"")


class Mariadb(Client):
    OK, EOF, AUTH_SWITCH, ERROR = 0x00, 0xFE, 0xFE, 0xFF
    QUIT, QUERY = b"\x01", b"\x03"
    # LONG_PASSWORD, CONNECT_WITH_DB, PROTOCOL_41, TRANSACTIONS, SECURE_CONNECTION, PLUGIN_AUTH
    CAPABILITIES = 0x1 | 0x8 | 0x200 | 0x2000 | 0x8000 | 0x80000
    MAX_PACKET, UTF8MB4 = 1 << 24, 45
    PLUGIN = b"mysql_native_password"

    def send(self, sequence: int, body: bytes) -> None:
        self.writer.write(struct.pack("<I", sequence << 24 | len(body)) + body)

    async def receive(self) -> bytes:
        header = await self.reader.readexactly(4)
        body = await self.reader.readexactly(int.from_bytes(header[:3], "little"))
        if body[0] == self.ERROR:
            raise ServerError(body[3:].decode())
        return body

    async def log_in(self, password: bytes) -> None:
        after_version = (await self.receive()).partition(b"\0")[2]
        self.greeted = time.monotonic()
        proof = native_proof(password, b"".join(struct.unpack_from("4x8s19x12s", after_version)))
        options = struct.pack("<IIB23x", self.CAPABILITIES, self.MAX_PACKET, self.UTF8MB4)
        self.send(1, options + b"app\0" + bytes([len(proof)]) + proof + b"app\0" + self.PLUGIN + b"\0")
        if (answer := await self.receive())[0] == self.AUTH_SWITCH:
            plugin, _, nonce = answer[1:].partition(b"\0")
            if plugin != self.PLUGIN:
                raise NotImplementedError(f"the server asks for {plugin.decode()}")
            self.send(3, native_proof(password, nonce[:20]))
            await self.receive()

    async def query(self, sql: str) -> bytes:
        self.send(0, self.QUERY + sql.encode())
        value = b""
        if (await self.receive())[0] != self.OK:
            while (await self.receive())[0] != self.EOF:
                pass  # The column's description.
            while (row := await self.receive())[0] != self.EOF:
                value = row[1:]
        return value

    def close(self) -> None:
        self.send(0, self.QUIT)


@asynccontextmanager
async def connect(address: Address) -> AsyncIterator[Client]:
    reader, writer = await asyncio.open_connection(address.host, address.port)
    with closing(writer):
        client = Postgres(reader, writer) if address.engine == "postgres" else Mariadb(reader, writer)
        await client.log_in(address.password.encode())
        with closing(client):
            yield client
