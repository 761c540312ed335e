"""Usage: pool.py URL. For each line of input, uses five connections of a pool that pings, and says so."""

import sys
from contextlib import ExitStack

from sqlalchemy import create_engine, text

engine = create_engine(sys.argv[1], pool_pre_ping=True)
for _ in sys.stdin:
    with ExitStack() as taken:
        for _ in range(5):
            taken.enter_context(engine.connect()).execute(text("select 1"))
    print("ok", flush=True)
