import asyncio

from sampan.swarm.log_order import merge_by_time
from sampan.swarm.messages import TaskLogLine


async def _stream(task, *batches):
    for batch in batches:
        yield [TaskLogLine(task_id=task, stream="stdout", time_ns=at, data=b"") for at in batch]


def test_lines_of_several_tasks_come_by_time_whatever_their_batches():
    async def main():
        streams = [
            _stream("a", [1, 4], [5, 9]),
            _stream("b", [2], [3], [4], [10, 11]),
            _stream("c"),
        ]
        return [line async for batch in merge_by_time(streams) for line in batch]

    found = [(line.time_ns, line.task_id) for line in asyncio.run(main())]
    assert found == [
        *((1, "a"), (2, "b"), (3, "b"), (4, "a"), (4, "b")),
        *((5, "a"), (9, "a"), (10, "b"), (11, "b")),
    ]
