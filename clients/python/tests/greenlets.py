"""Thread of the adapters: as a greenlet, with a start that fails, and at the end of a process."""

from kit import APIS, ClusterTest, run_script


class Thread(ClusterTest):
    async def test_a_layer_works_under_gevent(self) -> None:
        self.assertIn(str(list(range(5))), await run_script("greenlets_worker.py", APIS[0]))

    async def test_a_start_that_fails_raises_and_the_next_one_works(self) -> None:
        self.assertRegex(await run_script("thread_worker.py", "failures"), "(?s)raised 4 times.*closed")

    async def test_a_child_of_multiprocessing_closes_after_its_threads(self) -> None:
        self.assertIn("served, closed", await run_script("thread_worker.py", "child"))
