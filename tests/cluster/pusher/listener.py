"""Client of Pysher that prints a line for each established connection."""

import sys

import pysher  # type: ignore[import-untyped]

host, port = sys.argv[1].split(":")
client = pysher.Pusher(sys.argv[2], custom_host=host, port=int(port), secure=False, reconnect_interval=0.2)
client.connection.socket_kwargs["http_no_proxy"] = ["*"]
client.connection.bind("pusher:connection_established", lambda _: print("connected", flush=True))
client.connect()
client.connection.join()
