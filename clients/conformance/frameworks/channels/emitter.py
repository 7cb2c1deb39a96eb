"""Blocking process without sockets, like a task of Celery. It ends without any cleanup."""

import json
import os

from asgiref.sync import async_to_sync
from operations import configure, perform

configure()
results = [async_to_sync(perform)(*step) for step in json.loads(os.environ["STEPS"])]
print(json.dumps(results), flush=True)
os._exit(0)
