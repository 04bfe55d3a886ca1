"""SSH agent forwarding for builds: the user's agent, or a temporary agent for key files.

Keys are never sent to the engine. For key files, a private `ssh-agent` runs for the duration of the
build, and the build connects to that agent.
"""

import binascii
import os
import socket
import stat
import subprocess
import tempfile
import time
from contextlib import ExitStack, contextmanager

from sampan.cli.command import Exit
from sampan.cli.type_hints import Iterator, Mapping

_START_TIMEOUT_S = 5.0
_SUCCESS_REPLY = b"\0\0\0\1\6"


@contextmanager
def open_agents(paths_by_id: Mapping[str, list[str]]) -> Iterator[dict[str, str]]:
    """Yield the agent sockets by ID, running a temporary ssh-agent for each ID with key files.

    Raises Exit if an agent cannot start, a key cannot be loaded, or more paths follow a socket.
    """
    with ExitStack() as stack:
        agents = {}
        for identifier, paths in paths_by_id.items():
            if stat.S_ISSOCK(os.stat(paths[0]).st_mode):
                if len(paths) > 1:
                    raise Exit(1, f"ERROR: --ssh: only single socket allowed for {identifier}")
                agents[identifier] = paths[0]
            else:
                agents[identifier] = stack.enter_context(_start_agent(paths))
        yield agents


@contextmanager
def _start_agent(keys: list[str]) -> Iterator[str]:
    """Run an ssh-agent with these key files, and yield its socket.

    The agent is terminated on exit. Raises Exit if ssh-agent is missing or fails, or if a key
    cannot be loaded.
    """
    with tempfile.TemporaryDirectory(prefix="sampan-ssh-") as directory:
        address = f"{directory}/agent.sock"
        try:
            agent = subprocess.Popen(
                ["ssh-agent", "-D", "-a", address],
                stdin=subprocess.DEVNULL,
                stdout=subprocess.DEVNULL,
            )
        except FileNotFoundError as error:
            raise Exit(1, "ERROR: --ssh with a key requires ssh-agent to be installed") from error
        try:
            _wait_for_agent(address, agent)
            for key in keys:
                _add_key(key, address)
            yield address
        finally:
            agent.terminate()
            agent.wait()


def _wait_for_agent(address: str, agent: subprocess.Popen[bytes]) -> None:
    """Wait until the ssh-agent accepts connections; raise Exit if it exits or times out."""
    deadline = time.monotonic() + _START_TIMEOUT_S
    while not _is_listening(address):
        if agent.poll() is not None or time.monotonic() > deadline:
            raise Exit(1, "ERROR: failed to start ssh-agent")
        time.sleep(0.01)


def _is_listening(address: str) -> bool:
    with socket.socket(socket.AF_UNIX) as probe:
        return probe.connect_ex(address) == 0


def _add_key(key: str, address: str) -> None:
    """Add a key to the agent, without its comment if the format allows, as buildx does.

    Raises Exit if the key cannot be loaded.
    """
    with open(key, "rb") as file:
        content = file.read()
    request = make_add_request(content)
    if request is not None and _send_request(request, address):
        return
    result = subprocess.run(
        ["ssh-add", "-q", "-"],  # stdin avoids the file mode check, which a git checkout would fail
        env={**os.environ, "SSH_AUTH_SOCK": address, "SSH_ASKPASS": "/bin/false"},
        input=content,
        capture_output=True,
        check=False,
    )
    if result.returncode != 0:
        reason = result.stderr.decode("utf-8", "replace").strip()
        raise Exit(1, f"ERROR: failed to parse {key}: {reason}")


def _send_request(request: bytes, address: str) -> bool:
    """Send a request to the agent, and return whether it succeeded."""
    with socket.socket(socket.AF_UNIX) as agent:
        agent.connect(address)
        agent.sendall(request)
        return agent.recv(5) == _SUCCESS_REPLY


_PEM_BEGIN = b"-----BEGIN OPENSSH PRIVATE KEY-----"
_PEM_END = b"-----END OPENSSH PRIVATE KEY-----"
_MAGIC = b"openssh-key-v1\0"
_CIPHER_NONE = b"none"
_ADD_IDENTITY = 17
_CHECKINT_BYTES = 8  # two equal integers that verify the passphrase


def make_add_request(content: bytes) -> bytes | None:
    """Return the request that adds an OpenSSH private key to an agent, without its comment.

    Return None for a key with a passphrase, for several keys in one file, and for other formats.
    """
    text = content.partition(_PEM_BEGIN)[2].partition(_PEM_END)[0]
    try:
        data = binascii.a2b_base64(text)
    except binascii.Error:
        return None
    if not data.startswith(_MAGIC):
        return None
    (cipher, _, _), rest = _read_strings(data[len(_MAGIC) :], 3)
    if cipher != _CIPHER_NONE or rest[:4] != _encode_uint32(1):
        return None
    (_, secret), _ = _read_strings(rest[4:], 2)
    fields, _ = _read_strings(secret[_CHECKINT_BYTES:])
    if len(fields) < 2:
        return None
    body = bytes([_ADD_IDENTITY]) + b"".join(map(_encode_string, [*fields[:-1], b""]))
    return _encode_string(body)


def _read_strings(data: bytes, count: int = 0) -> tuple[list[bytes], bytes]:
    """Return `count` length-prefixed strings (0 means all) and the remaining bytes.

    Stops at a truncated string, and pads the result to `count` with empty strings.
    """
    strings: list[bytes] = []
    while len(data) >= 4 and (not count or len(strings) < count):
        size = int.from_bytes(data[:4], "big")
        if size > len(data) - 4:
            break
        strings.append(data[4 : 4 + size])
        data = data[4 + size :]
    return strings + [b""] * (count - len(strings)), data


def _encode_uint32(value: int) -> bytes:
    return value.to_bytes(4, "big")


def _encode_string(value: bytes) -> bytes:
    """Prefix the bytes with their 4-byte length, as the ssh protocol does."""
    return _encode_uint32(len(value)) + value
