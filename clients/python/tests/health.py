"""Status and events beyond the conformance suite, also those of the outbox."""

import asyncio

from kit import APIS, ClusterTest, Recorder, eventually, unique

from switchboard_service import Status, SwitchboardError
from switchboard_service._relay import Relay, RelaySettings, status_of


class Health(ClusterTest):
    async def test_the_status_starts_nothing_and_outlasts_the_close(self) -> None:
        registry = self.registry()
        self.assertEqual(await asyncio.to_thread(registry.status), Status("connecting"))

        await self.connect(registry, Recorder())
        await eventually(lambda: registry.status().healthy)
        await registry.close()
        self.assertEqual((registry.status().state, registry.status().healthy), ("closed", False))

    async def test_events_alternate_although_a_handler_fails(self) -> None:
        events: list[str] = []

        def lost(error: SwitchboardError) -> None:
            events.append("lost")
            raise ValueError("as the test asks")

        async def regained() -> None:
            events.append("regained")

        wire = await self.relay()
        registry = self.registry(wire.url, on_cluster_lost=lost, on_cluster_regained=regained)
        await self.connect(registry, Recorder())

        def breaks() -> bool:
            wire.cut()
            status = registry.status()
            # A busy machine may have lost and regained the cluster before.
            return events[-1:] == ["lost"] and (status.state, status.pending_changes) == ("disconnected", 1)

        wire.hold()
        registry.register(unique("user"), Recorder())
        await eventually(breaks)

        wire.resume()
        await eventually(lambda: events[-1] == "regained")
        self.assertEqual(events, ["lost", "regained"] * (len(events) // 2))

    async def test_an_outbox_counts_a_large_message_once(self) -> None:
        relay = Relay(RelaySettings(unique("$test"), APIS, lease=60), lambda *_: None)
        self.addAsyncCleanup(relay.close)
        for size in 1, 200_000, 65 << 20:
            relay.send(bytes(size), [unique("room")])

        status = status_of(relay, None)
        self.assertEqual((status.queued_messages, status.lost_messages, status.registrations), (2, 1, 0))
        self.assertGreater(status.queued_message_bytes, 200_000)
        await eventually(lambda: status_of(relay, None).queued_message_bytes == 0)
