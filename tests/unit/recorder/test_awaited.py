"""Which waits make a run one that its client has awaited."""

from sampan.engine.containers.run.wait import NEXT_EXIT, Waiter
from unit.engine.containers.samples import container


async def test_a_run_counts_as_awaited_only_if_its_wait_returned_and_it_is_not_detached(shared):
    box = container()
    await shared["registry"].add(box)
    waiter = Waiter(**shared)
    waiter.register(box.id, NEXT_EXIT).cancel()
    assert not shared["events"].notes
    await waiter.register(box.id).result()
    assert [note.event.action for note in shared["events"].notes] == ["wait"]
