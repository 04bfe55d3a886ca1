"""nftables through libnftables: the language of nft(8), transactions, JSON output, no subprocess.

One `Nft` is one library context with a netlink socket in the network namespace of the thread that
creates it; like the library it is for one thread at a time. All commands of one `run` are one
kernel transaction: they are applied atomically.
"""

import ctypes
import json
from typing import Any, Self

from sampan.errors import Internal, Unsupported
from sampan.lib.dependencies import NFTABLES

# NFT_CTX_OUTPUT_*
_JSON = 1 << 4
_HANDLE = 1 << 3


class RulesetRejected(Internal):
    """The kernel or the parser rejected the commands; none was applied."""

    def __init__(self, stderr: str) -> None:
        super().__init__(f"nftables: {stderr.strip() or 'failed'}")


def _load_library() -> ctypes.CDLL:
    """Load libnftables and declare its functions; raise Unsupported if it is missing."""
    try:
        library = ctypes.CDLL(NFTABLES.library)
    except OSError as error:
        raise Unsupported(
            f"{NFTABLES.library} is missing: {NFTABLES.purpose} need it", hint=NFTABLES.hint()
        ) from error
    library.nft_ctx_new.restype = ctypes.c_void_p
    library.nft_ctx_new.argtypes = [ctypes.c_uint32]
    library.nft_ctx_free.argtypes = [ctypes.c_void_p]
    library.nft_ctx_output_set_flags.argtypes = [ctypes.c_void_p, ctypes.c_uint]
    library.nft_run_cmd_from_buffer.argtypes = [ctypes.c_void_p, ctypes.c_char_p]
    for name in ("output", "error"):
        getattr(library, f"nft_ctx_buffer_{name}").argtypes = [ctypes.c_void_p]
        getter = getattr(library, f"nft_ctx_get_{name}_buffer")
        getter.argtypes = [ctypes.c_void_p]
        getter.restype = ctypes.c_char_p
    return library


class Nft:
    """One libnftables context; close it, or use it as a context manager."""

    def __init__(self) -> None:
        self._library = _load_library()
        self._context = self._library.nft_ctx_new(0)
        if not self._context:
            raise Internal("nftables: no library context")
        self._library.nft_ctx_buffer_output(self._context)
        self._library.nft_ctx_buffer_error(self._context)
        self._library.nft_ctx_output_set_flags(self._context, _JSON | _HANDLE)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *failure: object) -> None:
        self.close()

    def close(self) -> None:
        if self._context:
            self._library.nft_ctx_free(self._context)
            self._context = None

    def run(self, commands: str) -> str:
        """Run commands as one transaction and return any JSON output. Raises RulesetRejected."""
        result = self._library.nft_run_cmd_from_buffer(self._context, commands.encode())
        output: bytes = self._library.nft_ctx_get_output_buffer(self._context) or b""
        stderr: bytes = self._library.nft_ctx_get_error_buffer(self._context) or b""
        if result != 0:
            raise RulesetRejected(stderr.decode(errors="replace"))
        return output.decode()

    # Any: what nft lists is a JSON document of many shapes (libnftables-json(5))
    def list(self, target: str) -> list[dict[str, Any]]:
        """Return the objects of `list <target>`, each a one-key dict such as {"rule": {...}}.

        The `metainfo` object is omitted. Raises RulesetRejected.
        """
        output = self.run(f"list {target}")
        objects: list[dict[str, Any]] = json.loads(output)["nftables"] if output else []
        return [entry for entry in objects if "metainfo" not in entry]
