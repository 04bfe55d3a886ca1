"""Choose the tests that a whole run takes by turns, since all of them each time take too long.

scripts/test gives every commit's run a number in SAMPAN_TEST_TURN; without one (`--full`, or pytest
by hand) everything runs. The number is also the seed of random tests: each commit has new examples,
so fewer of them find the same within some commits.
"""

import os
import random
from collections.abc import Sequence
from typing import TypeVar

Choice = TypeVar("Choice")
_NUMBER = os.environ.get("SAMPAN_TEST_TURN")
IS_FULL_RUN = _NUMBER is None


def has_turn(choice: Choice, choices: Sequence[Choice], key: str) -> bool:
    """Return whether this run takes `choice` for `key`, which takes one of `choices` per run."""
    if _NUMBER is None:
        return True
    # by chance, or a tour that has every eighth turn would always get the same choice
    return random.Random(f"{_NUMBER} {key}").choice(choices) == choice


def count_examples(full: int) -> int:
    return full if IS_FULL_RUN else max(full // 4, 30)


def choose_by_turn(
    choices: Sequence[Choice], key: str, slow: Sequence[Choice] = ()
) -> list[Choice]:
    """Return the choice whose turn it is; in a full run all choices, and the `slow` ones too."""
    chosen = [choice for choice in choices if has_turn(choice, choices, key)]
    return [*chosen, *slow] if IS_FULL_RUN else chosen
