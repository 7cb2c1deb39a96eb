"""Blocking process without sockets, like a task of Celery. By default it skips all cleanup."""

import json
import os

from asgiref.sync import async_to_sync
from operations import configure, perform

configure()
results = [async_to_sync(perform)(*step) for step in json.loads(os.environ["STEPS"])]
print(json.dumps(results), flush=True)
if not os.environ.get("ENDS_IN_ORDER"):
    os._exit(0)
