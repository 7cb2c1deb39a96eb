"""Library for services in Python, with one client that shows what arrives."""

import json
import os
from contextlib import suppress
from urllib.request import urlopen

from pusher import Pusher  # type: ignore[import-untyped]
from websockets.exceptions import ConnectionClosed
from websockets.sync.client import connect

ROOM = "presence-room"

cluster = json.loads(os.environ["CLUSTER"])
api = cluster["nodes"][0]["api"]
with urlopen(f"http://{api}/v1/apps", b'{"pusher":true}') as answer:
    app = json.load(answer)
host, port = api.split(":")
service = Pusher(app["id"], app["key"], app["secret"], host=host, port=int(port), ssl=False, timeout=30)

with connect(f"ws://{cluster['gateways'][0]['clients']}/app/{app['key']}", proxy=None) as socket:

    def expect(event: str) -> str:
        """Returns the data of the next frame, which has to be this event."""
        frame = json.loads(socket.recv(timeout=30))
        assert frame["event"] == event, frame
        return str(frame["data"])

    socket_id = json.loads(expect("pusher:connection_established"))["socket_id"]
    socket.send(json.dumps({"event": "pusher:signin", "data": service.authenticate_user(socket_id, {"id": "ann"})}))
    expect("pusher:signin_success")
    signed = service.authenticate(ROOM, socket_id, {"user_id": 7, "user_info": {"name": "Änn"}})
    socket.send(json.dumps({"event": "pusher:subscribe", "data": {"channel": ROOM, **signed}}))
    assert json.loads(expect("pusher_internal:subscription_succeeded"))["presence"]["hash"] == {"7": {"name": "Änn"}}

    assert service.trigger(ROOM, "others", {}, socket_id) == {}
    service.trigger([ROOM, "empty"], "one", {"n": 1})
    assert expect("one") == '{"n": 1}'
    service.trigger_batch([{"channel": ROOM, "name": "two", "data": "ä"}])
    assert expect("two") == "ä"
    service.send_to_user("ann", "own", "text")
    assert expect("own") == "text"

    assert service.channels_info("presence-", ["user_count"]) == {"channels": {ROOM: {"user_count": 1}}}
    counts = {"user_count": 1, "subscription_count": 1}
    assert service.channel_info(ROOM, list(counts)) == {"occupied": True, **counts}
    assert service.users_info(ROOM) == {"users": [{"id": "7"}]}

    service.terminate_user_connections("ann")
    assert "4009" in expect("pusher:error")
    with suppress(ConnectionClosed):
        expect("no more events")
    assert socket.close_code == 4009
