"""Usage: query.py DRIVER SQL URL… Prints one line for each URL: the query's value, or the error."""

import asyncio
import importlib
import sys


async def query(name: str, sql: str, url: str) -> object:
    driver = importlib.import_module(name)
    if name == "asyncpg":
        connection = await driver.connect(url)
        return await connection.fetchval(sql)
    if name == "sqlalchemy":
        with driver.create_engine(url).connect() as connection:
            return connection.exec_driver_sql(sql).scalar()
    with driver.connect(url) as connection, connection.cursor() as cursor:
        cursor.execute(sql)
        return cursor.fetchone()[0]


for url in sys.argv[3:]:
    try:
        print(asyncio.run(query(sys.argv[1], sys.argv[2], url)))
    except Exception as error:  # noqa: BLE001 (each driver has its own errors)
        print(repr(error))
