"""Apply one operation to each name given on the command line.

Every name is attempted. Successful names are printed to stdout and errors to stderr, and any error
makes the exit status 1. Slow requests (stop, restart) run concurrently, but the output keeps the
order of the names.
"""

from _collections_abc import Callable, Sequence

from sampan.cli.context import Context
from sampan.errors import SampanError

NameOperation = Callable[[str], object]
SKIPPED = object()  # an operation's result for which nothing is printed


def for_each(
    context: Context, names: Sequence[str], operation: NameOperation, *, parallel: bool = False
) -> int:
    """Call `operation` for each name and print its text result, the name, or the error.

    Returns 1 if any call raised SampanError, else 0. With `parallel` the calls run in threads.
    """

    def attempt(name: str) -> object:
        try:
            return operation(name)
        except SampanError as error:
            return error

    status = 0
    outcomes = _map_in_threads(attempt, names) if parallel and names[1:] else map(attempt, names)
    for name, outcome in zip(names, outcomes, strict=True):
        if isinstance(outcome, SampanError):
            context.err(outcome.message + "\n")
            status = 1
        elif outcome is not SKIPPED:
            context.println(outcome if isinstance(outcome, str) else name)
    return status


def _map_in_threads(operation: NameOperation, names: Sequence[str]) -> list[object]:
    """Call `operation` for all names at once, and return the results in their order."""
    from threading import Thread

    outcomes: list[object] = [None] * len(names)

    def run_one(index: int) -> None:
        outcomes[index] = operation(names[index])

    threads = [Thread(target=run_one, args=(index,), daemon=True) for index in range(len(names))]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    return outcomes
