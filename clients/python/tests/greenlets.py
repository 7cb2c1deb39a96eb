"""Thread of the adapters: as a greenlet, with a start that fails, and at the end of a process."""

from kit import APIS, ClusterTest, run_script


class Thread(ClusterTest):
    async def test_a_layer_works_under_gevent(self) -> None:
        self.assertIn(str(list(range(5))), await run_script("greenlets_worker.py", APIS[0]))

    async def test_on_error_of_a_layer_can_wait_for_a_manager(self) -> None:
        self.assertIn("the manager is ready", await run_script("on_error_worker.py", APIS[0]))

    async def test_an_object_that_another_one_starts_at_exit_is_closed(self) -> None:
        self.assertIn("reported, closed", await run_script("thread_worker.py", "exit"))

    async def test_a_start_that_fails_raises_and_the_next_one_works(self) -> None:
        self.assertRegex(await run_script("thread_worker.py", "failures"), "(?s)raised 4 times.*closed")

    async def test_a_child_of_multiprocessing_closes_after_its_threads(self) -> None:
        self.assertIn("served, closed", await run_script("thread_worker.py", "child"))
