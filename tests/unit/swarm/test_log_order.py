from sampan.swarm.log_order import merge_by_time
from sampan.swarm.messages import TaskLogLine


async def _stream(task, *batches):
    for batch in batches:
        yield [TaskLogLine(task_id=task, stream="stdout", time_ns=at, data=b"") for at in batch]


async def test_lines_of_several_tasks_are_ordered_by_time_across_batches():
    streams = [_stream("a", [1, 4], [5, 9]), _stream("b", [2], [3], [4], [10, 11]), _stream("c")]
    lines = [line async for batch in merge_by_time(streams) for line in batch]
    assert (
        " ".join(f"{line.task_id}{line.time_ns}" for line in lines)
        == "a1 b2 b3 a4 b4 a5 a9 b10 b11"
    )
