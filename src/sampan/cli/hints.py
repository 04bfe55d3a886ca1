"""Names for annotations, without `typing` and `collections`, which are slow to load.

The modules that `ps`, `rm` and `run` load do without even this one.
"""

from _collections_abc import Callable, Iterable, Iterator, Mapping, Sequence

TYPE_CHECKING = False
if TYPE_CHECKING:
    from typing import Any, BinaryIO, TextIO
else:
    Any = BinaryIO = TextIO = object

Document = dict[str, Any]  # a JSON object

__all__ = [
    "Any",
    "BinaryIO",
    "Callable",
    "Document",
    "Iterable",
    "Iterator",
    "Mapping",
    "Sequence",
    "TextIO",
]
