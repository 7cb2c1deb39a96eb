"""State of an adapter for a health check."""

from .._status import AdapterStatus, Status
from .relay import Relay
from .sender import Sender


def status_of(relay: Relay | None, sender: Sender | None, is_closed: bool = False) -> AdapterStatus:
    """Snapshot of the parts that an adapter has started. Any thread may take it."""
    if relay:
        status = relay.registry.status()
    else:
        status = Status("closed" if is_closed else "connecting", error=sender.error if sender else None)

    outboxes = [outbox for outbox in (relay, sender) if outbox]
    return AdapterStatus(
        **vars(status),
        queued_messages=sum(outbox.queued_messages for outbox in outboxes),
        queued_message_bytes=sum(outbox.queued_bytes for outbox in outboxes),
        lost_messages=sum(outbox.lost_messages for outbox in outboxes),
    )
