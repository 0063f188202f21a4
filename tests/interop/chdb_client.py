"""Runs ClickHouse's engine from the package chdb-core: `python chdb_client.py DIRECTORY CONFIG_FILE`.

It reads one query a line, and prints one JSON object for each. It has its own process because the engine can be
configured only once, and because it logs to stderr.
"""

import json
import sys

import chdb

connection = chdb.connect(f"{sys.argv[1]}?config-file={sys.argv[2]}")
for line in sys.stdin:
    try:
        answer = {"rows": connection.query(line, "TSV").bytes().decode()}
    except RuntimeError as error:
        answer = {"error": str(error)}
    sys.stdout.write(json.dumps(answer) + "\n")
    sys.stdout.flush()
connection.close()
