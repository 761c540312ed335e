"""Usage: binlog.py HOST. Copies the events of the newest binary log to the output, as the user cdc."""

import struct
import sys

import pymysql
from pymysql.constants.COMMAND import COM_BINLOG_DUMP

connection = pymysql.connect(host=sys.argv[1], port=6432, user="cdc", password="pw")
cursor = connection.cursor()
cursor.execute("set @master_binlog_checksum = 'CRC32', @source_binlog_checksum = 'CRC32'")
cursor.execute("set @mariadb_slave_capability = 4")
cursor.execute("show binary logs")
name = cursor.fetchall()[-1][0]
# The position, no flags, and a number for this replica.
connection._execute_command(COM_BINLOG_DUMP, struct.pack("<IHI", 4, 0, 4711) + name.encode())
while True:
    sys.stdout.buffer.write(connection._read_packet().get_all_data())
    sys.stdout.flush()
