"""The creation of a container for `run` and `create`: pull policy, cidfile, API socket."""

from __future__ import annotations

import os
import sys

from sampan.cli.command import PROGRAM, Exit
from sampan.cli.references import BadReference, join_reference, shorten_name, split_reference
from sampan.client.errors import EngineError
from sampan.errors import InvalidArgument, SampanError
from sampan.lib.jsontext import encode

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Callable
    from typing import Any

    from sampan.cli.context import Context
    from sampan.lib.text.flags import Flags

ALWAYS = "always"
MISSING = "missing"
NEVER = "never"
BAD_FLAGS_STATUS = 125
DOCKER_SOCKET = "/var/run/docker.sock"
_DOCKER_CONFIG_DIR = "run/secrets/docker"


def make_usage_error(context: Context, error: SampanError, status: int = BAD_FLAGS_STATUS) -> Exit:
    """Return an Exit for the error that refers to the subcommand's --help."""
    hint = f"Run '{PROGRAM} {context.command_name} --help' for more information"
    return Exit(status, f"{PROGRAM}: {error.message}\n\n{hint}")


def make_create_body(context: Context, flags: Flags, args: list[str]) -> dict[str, object]:
    """Return the create request for the flags, image and command. Raises Exit(125).

    Also validates --pull, and adds the client config's proxy variables.
    """
    from sampan.cli.runflags.body import make_body

    try:
        _check_pull_policy(flags.get_text("pull"))
        proxies = context.config.get_proxy_variables(context.client.endpoint.address)
        return make_body(flags, args, proxies)
    except InvalidArgument as error:
        raise make_usage_error(context, error) from error


def _check_pull_policy(policy: str) -> None:
    """Raise InvalidArgument unless the policy is always, missing, never or ""."""
    if policy not in {ALWAYS, MISSING, NEVER, ""}:
        raise InvalidArgument(
            f"invalid pull option: '{policy}': must be one of "
            f'"{ALWAYS}", "{MISSING}" or "{NEVER}"'
        )


class CidFile:
    """The --cidfile, which is removed if no container is created. An empty path disables it.

    The constructor creates the file, and raises SampanError if it exists or cannot be created.
    """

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
        """Write the container's id to the file and close it, unless it is disabled."""
        if self._file is not None:
            self._file.write(container)
            self._file.close()
            self._file = None

    def discard(self) -> None:
        """Remove the file if no id was written."""
        if self._file is not None:
            self._file.close()
            os.unlink(self._path)


def _pull_image(context: Context, flags: Flags, image: str, *, is_missing: bool) -> None:
    """Pull the image, printing progress to stderr unless --quiet is set.

    With `is_missing`, first prints "Unable to find image ... locally".
    """
    from sampan.cli.commands.images.transfer import request_pull
    from sampan.cli.progress import show_progress

    name, tag = split_reference(image)
    tag = tag or "latest"
    quiet = flags.get_bool("quiet")
    if is_missing and not quiet:
        context.err(f"Unable to find image '{join_reference(shorten_name(name), tag)}' locally\n")
    response = request_pull(context, name, tag, context.choose_platform(flags.get_text("platform")))
    show_progress(context.client.iter_objects(response), None if quiet else sys.stderr)


def _parse_image(image: str) -> tuple[str, str] | None:
    """Return an image's canonical name and tag, or None for an id. Raises BadReference."""
    if image.startswith("sha256:"):
        return None
    try:
        return split_reference(image)
    except BadReference as error:
        if "64-byte" in str(error):
            return None
        raise


def create_container(
    context: Context,
    flags: Flags,
    body: dict[str, Any],
    image: str,
    post: Callable[[list[tuple[str, str]]], Any] | None = None,
) -> str:
    """Create the container, pulling its image according to --pull, and return its ID.

    An image ID is never pulled. Raises if the engine does not support an access label. Prints the
    engine's warnings and writes the --cidfile. With --use-api-socket, modifies `body` and copies
    the user's registry credentials into the container. `post` replaces the create request and
    receives the same query.
    """
    reference = _parse_image(image)
    if labels := body.get("Labels"):
        from sampan.client.access_labels import require_access_label_support

        require_access_label_support(context.client, labels)
    cidfile = CidFile(flags.get_text("cidfile"))
    config_json = mount_api_socket(context, body) if flags.get_bool("use-api-socket") else b""
    post = post or (lambda query: context.client.post("/containers/create", query, body))
    policy = flags.get_text("pull") if reference else NEVER
    platform = context.choose_platform(flags.get_text("platform"))
    query = [pair for pair in (("name", flags.get_text("name")), ("platform", platform)) if pair[1]]
    try:
        if policy == ALWAYS:
            _pull_image(context, flags, image, is_missing=False)
        try:
            response = post(query)
        except EngineError as error:
            if error.status != 404 or policy not in {MISSING, ""}:
                raise
            _pull_image(context, flags, image, is_missing=True)
            response = post(query)
        for warning in response.get("Warnings") or ():
            context.err(f"WARNING: {warning}\n")
        if config_json:
            copy_credentials(context, response["Id"], config_json)
        cidfile.write(response["Id"])
    finally:
        cidfile.discard()
    return str(response["Id"])


def mount_api_socket(context: Context, body: dict[str, Any]) -> bytes:
    """Add a bind mount of the engine's socket to `body`, and return a config.json with logins.

    Also sets DOCKER_CONFIG in `body`. If the user has no logins or already sets DOCKER_CONFIG for
    the container, only the mount is added and b"" is returned.
    """
    host_config = body["HostConfig"]
    mount = {"Type": "bind", "Source": DOCKER_SOCKET, "Target": DOCKER_SOCKET}
    host_config["Mounts"] = [*(host_config.get("Mounts") or ()), mount]
    variables = body.get("Env") or []
    if any(variable.startswith("DOCKER_CONFIG=") for variable in variables):
        return b""
    from sampan.cli.credentials import list_auths

    auths = list_auths(context.config)
    if not auths:
        return b""
    body["Env"] = [*variables, f"DOCKER_CONFIG=/{_DOCKER_CONFIG_DIR}"]
    return encode({"auths": {key: _encode_login(auth) for key, auth in auths.items()}}).encode()


def _encode_login(auth: dict[str, str]) -> dict[str, str]:
    """Return credentials as an entry of config.json's `auths`."""
    import binascii

    pair = f"{auth.get('username', '')}:{auth.get('password', '')}".encode()
    login = {"auth": binascii.b2a_base64(pair, newline=False).decode()}
    if token := auth.get("identitytoken"):
        login["identitytoken"] = token
    return login


def copy_credentials(context: Context, container: str, config_json: bytes) -> None:
    """Copy a Docker config.json with registry credentials into the container."""
    from sampan.cli.tarwriter import END_OF_ARCHIVE, pack_bytes

    data = b"".join([*pack_bytes(f"{_DOCKER_CONFIG_DIR}/config.json", config_json), END_OF_ARCHIVE])
    context.client.call(
        "PUT",
        f"/containers/{container}/archive",
        query=[("path", "/")],
        headers={"Content-Type": "application/x-tar"},
        body=iter([data]),
    ).read()
