"""Fetching files from a build's client: FileSync/DiffCopy of its session.

The call's headers select the files: the directory name, exclude patterns, and include patterns or
paths (whose symlinks the client follows). See rpc/filesync.py for the protocol. Ownership is
ignored: all context files belong to root.
"""

from collections.abc import Sequence
from pathlib import Path
from urllib.parse import quote_plus

import msgspec
from msgspec import Struct

from sampan.builder.files.context import ContextTree
from sampan.builder.files.context_copies import ContextCopy
from sampan.builder.files.incoming import IncomingContext
from sampan.errors import Unsupported
from sampan.rpc.calls import GrpcCaller, Metadata
from sampan.rpc.filesync import FileReceiver, OnProgress
from sampan.wire.buildkit.session import (
    DIRECTORY_HEADER,
    EXCLUDE_HEADER,
    FILES_IN,
    FOLLOW_HEADER,
    INCLUDE_HEADER,
)


class PathSelection(Struct, frozen=True):
    """The part of a directory to fetch: its `paths`, and exclude and include patterns."""

    paths: Sequence[str] = ()
    excludes: Sequence[str] = ()
    includes: Sequence[str] = ()


async def fetch(
    caller: GrpcCaller,
    directory: str,
    paths: PathSelection,
    *,
    scratch: Path,
    on_progress: OnProgress,
    copy: ContextCopy | None = None,
) -> ContextTree:
    """Fetch a client directory, skipping content cached in `copy`, and update `copy`.

    If nothing has changed, the result may be the tree that `copy` has cached for this selection.
    Raises Unsupported, CallFailed, SenderFailed.
    """
    follow_paths = paths.paths
    exclude_patterns = paths.excludes
    include_patterns = paths.includes
    if not caller.supports(FILES_IN):
        raise Unsupported("the client's session doesn't offer its files")
    headers = [
        (DIRECTORY_HEADER, directory),
        *_make_headers(EXCLUDE_HEADER, exclude_patterns),
        *_make_headers(FOLLOW_HEADER, follow_paths),
        *_make_headers(INCLUDE_HEADER, include_patterns),
    ]
    incoming = IncomingContext(scratch, copy)
    try:
        async with caller.call(FILES_IN, headers) as exchange:
            await FileReceiver(exchange, incoming, on_progress).run()
            await exchange.finish()
            while await exchange.receive() is not None:
                pass
        if copy is None:
            return incoming.build_tree()
        selection = msgspec.json.encode(
            (sorted(follow_paths), list(exclude_patterns), list(include_patterns))
        ).decode()
        await copy.save(selection, incoming.received)
        tree = copy.trees.get(selection)
        if tree is None:
            tree = incoming.build_tree()
            if None not in incoming.received.values():
                copy.trees[selection] = tree
        return tree
    except BaseException:
        incoming.close()
        raise


def _make_headers(name: str, values: Sequence[str]) -> Metadata:
    """Return a header for each value.

    If any value isn't ASCII, all are URL-encoded, and the header `NAME-encoded` is added.
    """
    if all(value.isascii() for value in values):
        return [(name, value) for value in values]
    return [(name, quote_plus(value)) for value in values] + [(f"{name}-encoded", "1")]
