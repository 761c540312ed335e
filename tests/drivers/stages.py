"""Usage: stages.py STAGE URL. Prints "ready", waits for a line, and ends when each client was served.

silence: the line announces a fault. Prints the seconds that each kind of client has needed since.
patience: first runs a long query and a blocked COPY. The line comes while no primary is open.
"""

import sys
import time
from concurrent.futures import ThreadPoolExecutor
from threading import Event

STAGE, URL = sys.argv[1:]
IS_POSTGRES = URL.startswith("postgres")
SLEEP = "select pg_sleep({})" if IS_POSTGRES else "select sleep({})"
if IS_POSTGRES:
    from psycopg2 import Error
    from psycopg2 import connect as open_connection
else:
    import sqlalchemy
    from pymysql import Error

    def open_connection(url):
        engine = sqlalchemy.create_engine(url, poolclass=sqlalchemy.NullPool, pool_reset_on_return=None)
        return engine.raw_connection()


def run(connection, sql):
    cursor = connection.cursor()
    cursor.execute(sql)
    value = cursor.fetchone()[0] if cursor.description else None
    connection.commit()
    return value


def wait_for_test():
    print("ready", flush=True)
    sys.stdin.readline()
    return time.monotonic()


def silence():
    insert = "insert into served values (1)"

    def write():
        while True:
            try:
                run(open_connection(URL), insert)
                return time.monotonic()
            except Error:
                time.sleep(0.05)

    def recover(connection, sql):
        try:
            while True:
                run(connection, sql)
                time.sleep(0.01)
        except Error:
            return write()

    busy = pool.submit(recover, open_connection(URL), insert)
    waiting = pool.submit(recover, open_connection(URL), SLEEP.format(600))
    began = wait_for_test()
    assert min(busy.result(), waiting.result()) > began, "a session has ended before the fault"
    print(f"a busy session={busy.result() - began}\na waiting session={waiting.result() - began}")
    began = time.monotonic()
    run(open_connection(URL), insert)
    print(f"a later login={time.monotonic() - began}")


def blocked_copy():
    is_released = Event()

    class Rows:
        """They only end after the lock, so they fill all buffers."""

        count = 0

        def read(self, _size):
            self.count += 1
            return "" if is_released.is_set() else f"{self.count}\t{'x' * 8000}\n"

    holder, copier, rows = open_connection(URL), open_connection(URL), Rows()
    table = f"copied_{holder.get_backend_pid()}"
    run(holder, f"create table {table} (id int primary key, filler text)")
    holder.cursor().execute(f"insert into {table} values (1)")
    copy = pool.submit(copier.cursor().copy_expert, f"copy {table} from stdin", rows)
    # The long query. It outlasts each timeout of the URL.
    holder.cursor().execute(SLEEP.format(6))
    is_released.set()
    holder.rollback()
    copy.result()
    assert run(copier, f"select count(*) from {table}") == rows.count - 1 > 1


def patience():
    idle, sender, size = open_connection(URL), open_connection(URL), 12 << 20
    blocked_copy()
    wait_for_test()
    large = pool.submit(run, sender, f"select length('{'x' * size}')")
    assert run(open_connection(URL), "select 1") == 1
    assert large.result() == size
    assert run(idle, "select 1") == 1


pool = ThreadPoolExecutor(2)
{"silence": silence, "patience": patience}[STAGE]()
