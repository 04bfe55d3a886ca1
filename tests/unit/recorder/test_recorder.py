"""What the recorder's task stores, at whichever moment the daemon is killed."""

from sampan.recorder.delivery import AlertReceiver
from sampan.recorder.facts import Problem
from sampan.recorder.messages import AlertMessage
from unit.recorder.recorders import open_recorder


async def test_a_problem_is_never_stored_as_announced_without_its_message(shared):
    written = []
    async with open_recorder(shared) as recorder:
        await recorder.alerts.add(AlertReceiver("http://127.0.0.1:1/"))
        write = recorder.journal.write
        recorder.journal.write = lambda state: (written.append(list(state.values())), write(state))
        recorder.events.open_problem("certificate a", "failed to renew", "no answer", "")
        await recorder._run_cycle(should_poll=False)
    pairs = [
        (
            any(isinstance(problem, Problem) and problem.is_announced for problem in state),
            any(isinstance(problem, AlertMessage) for problem in state),
        )
        for state in written
    ]
    assert pairs == [(False, False), (True, True)]
