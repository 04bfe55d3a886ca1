"""Creating a container for `run` and `create`: pull policy, cidfile, warnings."""

from __future__ import annotations

import os
import sys

from sampan.cli.command import PROGRAM, Exit
from sampan.cli.references import BadReference, familiar, join, split
from sampan.client.errors import EngineError
from sampan.errors import InvalidArgument, SampanError
from sampan.lib.jsontext import encode

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Callable
    from typing import Any

    from sampan.cli.context import Context
    from sampan.cli.flags import Flags

ALWAYS, MISSING, NEVER = "always", "missing", "never"
BAD_FLAGS_STATUS = 125
SOCKET = "/var/run/docker.sock"
_FOLDER = "run/secrets/docker"


def bad_flags(context: Context, error: SampanError) -> Exit:
    """Flags that don't go together end `run` and `create` with 125."""
    return Exit(
        BAD_FLAGS_STATUS,
        f"{PROGRAM}: {error.message}\n\n"
        f"Run '{PROGRAM} {context.words} --help' for more information",
    )


def body_of(context: Context, flags: Flags, words: list[str]) -> dict[str, object]:
    """Raises Exit(125)."""
    from sampan.cli.runflags.body import create_body

    try:
        _check_policy(flags.text("pull"))
        proxies = context.config.proxy_variables(context.client.endpoint.address)
        return create_body(flags, words, proxies)
    except InvalidArgument as error:
        raise bad_flags(context, error) from error


def _check_policy(policy: str) -> None:
    if policy not in {ALWAYS, MISSING, NEVER, ""}:
        raise InvalidArgument(
            f"invalid pull option: '{policy}': must be one of "
            f'"{ALWAYS}", "{MISSING}" or "{NEVER}"'
        )


class CidFile:
    """The file that gets the container's id; gone again when there is no container."""

    def __init__(self, path: str) -> None:
        self._path = path
        self._file = None
        if not path:
            return
        try:
            self._file = open(path, "x", encoding="ascii")  # noqa: SIM115 - write and discard close it
        except FileExistsError as error:
            raise SampanError(
                "container ID file found, make sure the other container isn't running "
                f"or delete {path}"
            ) from error
        except OSError as error:
            raise SampanError(f"failed to create the container ID file: {error}") from error

    def write(self, container: str) -> None:
        if self._file is not None:
            self._file.write(container)
            self._file.close()
            self._file = None

    def discard(self) -> None:
        """Removes the file when nothing was written."""
        if self._file is not None:
            self._file.close()
            os.unlink(self._path)


def _pull(context: Context, image: str, platform: str, *, quiet: bool) -> None:
    from sampan.cli.commands.images.transfer import request_pull
    from sampan.cli.progress import show_progress

    name, label = split(image)
    response = request_pull(context, name, label or "latest", platform)
    show_progress(context.client.objects(response), None if quiet else sys.stderr)


def _checked_reference(image: str) -> tuple[str, str] | None:
    """Canonical name and tag; None for an image id. Raises SampanError."""
    if image.startswith("sha256:"):
        return None
    try:
        return split(image)
    except BadReference as error:
        if "64-byte" in str(error):
            return None
        raise


def create(
    context: Context,
    flags: Flags,
    body: dict[str, object],
    image: str,
    post: Callable[[list[tuple[str, str]]], Any] | None = None,
) -> str:
    """The new container's id. `post` asks for it in another way, with the same query."""
    reference = _checked_reference(image)
    cidfile = CidFile(flags.text("cidfile"))
    logins = b""
    if flags.on("use-api-socket"):
        logins = lend_socket(context, body)
    try:
        post = post or (lambda query: context.client.post("/containers/create", query, body))
        container = _create(context, flags, post, image, reference)
        if logins:
            bring_logins(context, container, logins)
        cidfile.write(container)
    finally:
        cidfile.discard()
    return container


def _create(
    context: Context,
    flags: Flags,
    post: Callable[[list[tuple[str, str]]], Any],
    image: str,
    reference: tuple[str, str] | None,
) -> str:
    platform, policy = flags.text("platform"), flags.text("pull")
    quiet = flags.on("quiet")
    query = [(key, flags.text(key)) for key in ("name", "platform") if flags.text(key)]
    if policy == ALWAYS and reference is not None:
        _pull(context, image, platform, quiet=quiet)
    try:
        answer = post(query)
    except EngineError as error:
        if error.status != 404 or policy not in {MISSING, ""} or reference is None:
            raise
        name, label = reference
        if not quiet:
            wanted = join(familiar(name), label or "latest")
            context.err(f"Unable to find image '{wanted}' locally\n")
        _pull(context, image, platform, quiet=quiet)
        answer = post(query)
    for warning in answer.get("Warnings") or ():
        context.err(f"WARNING: {warning}\n")
    return str(answer["Id"])


def lend_socket(context: Context, body: dict[str, Any]) -> bytes:
    """Changes the request; returns the file of logins for the container, b"" for none."""
    host = body["HostConfig"]
    mount = {"Type": "bind", "Source": SOCKET, "Target": SOCKET}
    host["Mounts"] = [*(host.get("Mounts") or ()), mount]
    variables = body.get("Env") or []
    if any(one.startswith("DOCKER_CONFIG=") for one in variables):
        return b""
    from sampan.cli.credentials import list_auths

    auths = list_auths(context.config)
    if not auths:
        return b""
    body["Env"] = [*variables, f"DOCKER_CONFIG=/{_FOLDER}"]
    return encode({"auths": {key: _store(auth) for key, auth in auths.items()}}).encode()


def _store(auth: dict[str, str]) -> dict[str, str]:
    """As the configuration file has it."""
    import binascii

    pair = f"{auth.get('username', '')}:{auth.get('password', '')}".encode()
    found = {"auth": binascii.b2a_base64(pair, newline=False).decode()}
    if token := auth.get("identitytoken"):
        found["identitytoken"] = token
    return found


def bring_logins(context: Context, container: str, file: bytes) -> None:
    from sampan.cli.tarwriter import END, bytes_member

    data = b"".join([*bytes_member(f"{_FOLDER}/config.json", file), END])
    context.client.call(
        "PUT",
        f"/containers/{container}/archive",
        query=[("path", "/")],
        headers={"Content-Type": "application/x-tar"},
        body=iter([data]),
    ).read()
