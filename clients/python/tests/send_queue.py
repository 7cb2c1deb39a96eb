"""Order and limits of the queue of outgoing pushes."""

import unittest
from dataclasses import dataclass

from switchboard_service._send_queue import SendQueue


@dataclass(eq=False)
class Push:
    size: int


class SendQueueTests(unittest.TestCase):
    def setUp(self) -> None:
        self.pushes = [Push(10) for _ in range(4)]
        self.queue = SendQueue[Push]()
        for push in self.pushes:
            self.queue.append(push)

    def test_a_batch_ends_when_the_pushes_in_flight_reach_a_limit(self) -> None:
        self.assertEqual(self.queue.take_batch(in_flight_max=1), self.pushes[:1])
        self.assertEqual(self.queue.take_batch(in_flight_bytes=10), [])
        self.assertEqual(self.queue.take_batch(in_flight_bytes=21), self.pushes[1:3])

        self.queue.discard(self.pushes[1])
        self.assertEqual(self.queue.take_batch(in_flight_bytes=21), self.pushes[3:])

    def test_no_push_overtakes_a_held_one(self) -> None:
        batch = self.queue.take_batch(may_take=lambda push: push is not self.pushes[1])
        self.assertEqual(batch, self.pushes[:1])

    def test_only_the_total_limit_counts_pushes_in_flight(self) -> None:
        self.queue.take_batch(in_flight_max=1)

        self.assertTrue(self.queue.has_room(5, waiting_max=4, waiting_bytes_max=35, bytes_max=45))
        self.assertFalse(self.queue.has_room(5, waiting_max=3))
        self.assertFalse(self.queue.has_room(5, waiting_bytes_max=34))
        self.assertFalse(self.queue.has_room(5, bytes_max=44))

    def test_requeued_pushes_keep_their_order(self) -> None:
        self.queue.take_batch(in_flight_max=3)
        unwanted = self.pushes.pop(1)

        self.queue.requeue(lambda push: push is not unwanted)

        self.assertEqual(self.queue.waiting_size, 30)
        self.assertEqual(self.queue.take_batch(), self.pushes)
