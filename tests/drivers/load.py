"""Usage: load.py DRIVER URL MARK ASK. Inserts numbered rows into `moves`, and ends at the first error.

At the start, each connection runs MARK, with its index in place of INDEX. A connection that a pool opens
later lacks this mark. ASK runs before each insert, and its answer is printed after the commit. Most rounds
use one connection of a pool, so that the others are idle, and each tenth round uses all of them.
"""

import asyncio
import itertools
import sys
import time
from contextlib import AsyncExitStack, ExitStack, nullcontext
from urllib.parse import unquote, urlsplit

DRIVER, URL, MARK, ASK = sys.argv[1:]
INSERT = "insert into moves (driver, number) values (%s, %s)"
# Inside transactions and between them, so that a switchover meets both.
PAUSE = 0.02
numbers = itertools.count()


def mark(index):
    return MARK.replace("INDEX", str(index))


def rounds(pool_size):
    """Yields whether the round is the first, and its number of connections."""
    for turn in itertools.count():
        yield turn == 0, 1 if turn % 10 else pool_size
        time.sleep(PAUSE)


def login():
    url = urlsplit(URL)
    return {"host": url.hostname, "port": url.port, "user": url.username, "password": unquote(url.password)}


def write(connection, cursor):
    with connection.cursor() as asking:
        asking.execute(ASK)
        [(answer,)] = asking.fetchall()
    cursor.execute(INSERT, (DRIVER, next(numbers)))
    time.sleep(PAUSE)
    connection.commit()
    print(answer, flush=True)


def use_connection(connection, **cursor_options):
    connection.cursor().execute(mark(0))
    cursor = connection.cursor(**cursor_options)
    for _ in rounds(1):
        write(connection, cursor)


def run_psycopg():
    import psycopg

    use_connection(psycopg.connect(URL))


def run_psycopg_pipeline():
    import psycopg

    connection = psycopg.connect(URL, autocommit=True)
    connection.execute(mark(0))
    for _ in rounds(1):
        with connection.pipeline():
            asked = connection.execute(ASK)
            connection.cursor().executemany(INSERT, [(DRIVER, next(numbers))])
        # Outside a pipeline, this ends with a lone Flush.
        connection.cursor().executemany("select %s", [(1,), (2,)])
        print(asked.fetchone()[0], flush=True)


def run_psycopg_pool():
    from psycopg_pool import ConnectionPool

    with ConnectionPool(URL) as pool:
        for is_first, count in rounds(pool.max_size):
            with ExitStack() as taken:
                for index in range(count):
                    connection = taken.enter_context(pool.connection())
                    if is_first:
                        connection.execute(mark(index))
                    write(connection, connection.cursor())


def run_asyncpg():
    import asyncpg

    async def run():
        pool = await asyncpg.create_pool(URL)
        for is_first, count in rounds(pool.get_max_size()):
            async with AsyncExitStack() as taken:
                for index in range(count):
                    connection = await taken.enter_async_context(pool.acquire())
                    if is_first:
                        await connection.execute(mark(index))
                    number = next(numbers)
                    async with connection.transaction() if number % 2 else nullcontext():
                        answer = await connection.fetchval(ASK)
                        await connection.execute(INSERT % ("$1", "$2"), DRIVER, number)
                        await asyncio.sleep(PAUSE)
                    print(answer, flush=True)

    asyncio.run(run())


def django_model(*routers):
    import django
    from django.conf import settings
    from django.db import models

    database = {"ENGINE": "django.db.backends.postgresql", "NAME": "app", "CONN_MAX_AGE": None}
    database |= {key.upper(): value for key, value in login().items()}
    databases = {"default": database, "reader": database | {"PORT": 6433}}
    settings.configure(DATABASES=databases, DATABASE_ROUTERS=routers)
    django.setup()

    class Move(models.Model):
        driver = models.TextField()
        number = models.IntegerField()

        class Meta:
            app_label = "load"
            db_table = "moves"

    return Move


def run_django():
    from django.core import signals
    from django.db import connection, transaction

    moves = django_model().objects
    connection.cursor().execute(mark(0))
    for _ in rounds(1):
        signals.request_started.send(None)
        number = next(numbers)
        with transaction.atomic() if number % 2 else nullcontext(), connection.cursor() as cursor:
            (answer,) = cursor.execute(ASK).fetchone()
            move = moves.create(driver=DRIVER, number=number)
            time.sleep(PAUSE)
        # The iterator has a cursor that outlives its transaction.
        latest = moves.filter(driver=DRIVER).order_by("-pk")[:3].iterator(chunk_size=1)
        assert max(row.pk for row in latest) == move.pk
        signals.request_finished.send(None)
        print(answer, flush=True)


def run_django_router():
    """Reads each object at the reader endpoint as soon as it is saved. Prints only if a standby answers."""
    from django.db import connection, connections, transaction
    from django.db.models.expressions import RawSQL

    class Router:
        def db_for_read(self, _model, **_hints):
            return "default" if connection.in_atomic_block else "reader"

    moves = django_model(Router()).objects
    connection.cursor().execute(mark(0))
    for _ in rounds(1):
        number = next(numbers)
        with transaction.atomic() if number % 2 else nullcontext(), connection.cursor() as cursor:
            (answer,) = cursor.execute(ASK).fetchone()
            move = moves.create(driver=DRIVER, number=number)
        if moves.annotate(on_standby=RawSQL("pg_is_in_recovery()", [])).get(pk=move.pk).on_standby:
            print(answer, flush=True)
        else:
            # A session that has moved to the primary would stay there.
            connections["reader"].close()


def run_connector():
    import mysql.connector

    use_connection(mysql.connector.connect(database="app", **login()), prepared=True)


def run_connector_pool():
    from mysql.connector.pooling import MySQLConnectionPool

    pool = MySQLConnectionPool(database="app", **login())
    # This pool resets each session that comes back. Only the number from the greeting stays.
    greetings = []
    for is_first, count in rounds(pool.pool_size):
        with ExitStack() as taken:
            for _ in range(count):
                connection = taken.enter_context(pool.get_connection())
                if is_first:
                    greetings.append(connection.connection_id)
                cursor = connection.cursor()
                cursor.execute(mark(greetings.index(connection.connection_id)))
                write(connection, cursor)


globals()[f"run_{DRIVER}"]()
