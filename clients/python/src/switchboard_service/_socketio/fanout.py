"""Emits of other servers in asyncio, without the task for each socket that the framework starts."""

import asyncio
from typing import Any

from engineio import packet as eio_packet
from socketio.packet import EVENT

from .._encoding import Json
from .._reporting import log

PACKETS_PER_TURN = 256
"""Packets after which the writers of the sockets get a turn of the loop."""


class Fanout:
    def __init__(self, manager: Any, server: Any) -> None:
        self._manager = manager
        self._server = server
        self._packets = 0

    @staticmethod
    def takes(message: Json) -> bool:
        return not message["callback"] and not message["binary"]

    async def emit(self, message: Json) -> None:
        namespace = message["namespace"]
        skipped = message["skip_sid"]
        skipped = skipped if isinstance(skipped, list) else [skipped]

        values = [] if message["data"] == [None] else message["data"]
        encoded = self._server.packet_class(EVENT, namespace=namespace, data=[message["event"], *values]).encode()
        parts = encoded if isinstance(encoded, list) else [encoded]
        packets = [eio_packet.Packet(eio_packet.MESSAGE, part) for part in parts]

        for sid, eio_sid in self._manager.get_participants(namespace, message["room"]):
            if sid not in skipped:
                await self._send(eio_sid, packets)

        if self._packets >= PACKETS_PER_TURN:
            self._packets = 0
            await asyncio.sleep(0)

    async def _send(self, eio_sid: str, packets: list[Any]) -> None:
        self._packets += len(packets)
        try:
            for packet in packets:
                await self._server._send_eio_packet(eio_sid, packet)
        except Exception:
            log.exception("Switchboard: an emit to one socket has failed")
