"""Type annotation names that avoid the slow imports of `typing` and `collections`.

The modules that `ps`, `rm` and `run` load do not import this module either.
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
