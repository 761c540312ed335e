"""Inserts with PyMongo's default write concern, kills a node, and looks for each acknowledged insert.

Arguments: the URI of an endpoint on another node, and the processes to kill.
"""

import contextlib
import os
import signal
import sys
import time

import pymongo

uri = sys.argv[1].split("?")[0]
try:
    pymongo.MongoClient(uri.split("@")[1].split("/")[0]).app.rows.find_one()
    sys.exit("a client without a password can read")
except pymongo.errors.OperationFailure:
    pass

rows = pymongo.MongoClient(uri, authSource="admin").app.rows
acknowledged = [rows.insert_one({}).inserted_id for _ in range(1500)]
for pid in sys.argv[2:]:
    with contextlib.suppress(ProcessLookupError):
        os.kill(int(pid), signal.SIGKILL)
killed = time.monotonic()
while len(acknowledged) < 1510 and time.monotonic() < killed + 120:
    with contextlib.suppress(pymongo.errors.ConnectionFailure):
        acknowledged.append(rows.insert_one({}).inserted_id)
pause = time.monotonic() - killed
lost = set(acknowledged) - set(rows.distinct("_id"))
result = f"{len(lost)} of {len(acknowledged)} acknowledged inserts are lost, after a pause of {pause:.1f} s"
if lost:
    sys.exit(result)
print(result)
