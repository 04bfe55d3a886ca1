"""Send one message to one receiver: by HTTP, or through Apprise.

A URL is a secret. It reaches Apprise through the environment, and no error repeats it.
"""

import asyncio
import hashlib
import os
import re
import socket
from collections.abc import Sequence
from contextlib import suppress
from urllib.parse import urlsplit

import aiohttp
import msgspec
from msgspec import Struct, field

from sampan.errors import InvalidArgument, Unavailable, Unsupported
from sampan.lib.concurrency.workers import Workers
from sampan.lib.go.gotime import now_ns
from sampan.lib.needs import APPRISE
from sampan.lib.tls import client_context
from sampan.lib.web.bodies import open_session
from sampan.lib.web.failures import describe_failure
from sampan.lib.web.proxies import read_proxies
from sampan.recorder.facts import clean

LIMIT_S = 30.0
_REFUSALS = frozenset({400, 413, 415, 422})  # of the message; other statuses are the receiver's
_LOOKS = {"problem": "failure", "resolved": "success", "test": "info"}


class AlertMessage(Struct, frozen=True, kw_only=True):
    """The JSON that a webhook gets. `event` is problem, resolved or test."""

    text: str
    title: str
    event: str
    kind: str = ""
    subject: str = ""
    time: float = 0.0
    lines: Sequence[str] = ()
    host: str = field(default_factory=socket.gethostname)
    id: str = field(default_factory=lambda: str(now_ns()))


class AlertReceiver(Struct, frozen=True):
    url: str
    is_heartbeat: bool = False

    @property
    def id(self) -> str:
        return hashlib.sha256(self.url.encode()).hexdigest()[:8]

    @property
    def kind(self) -> str:
        is_http = self.url.lower().startswith(("http://", "https://"))
        return "heartbeat" if self.is_heartbeat else "webhook" if is_http else "apprise"

    @property
    def address(self) -> str:
        """The scheme, with the host of an HTTP URL. Any other part may be a secret."""
        scheme = self.url.partition("://")[0]
        if self.kind == "apprise":
            return f"{scheme}://…"
        return f"{scheme}://{urlsplit(self.url).netloc.rpartition('@')[2]}/…"


async def check_receiver(receiver: AlertReceiver) -> None:
    """Raise InvalidArgument if nothing can be sent to the URL, Unsupported without Apprise."""
    url = receiver.url
    if "://" not in url or not url.isprintable() or " " in url:
        raise InvalidArgument(
            "a receiver is a URL without spaces, such as https://example.com/hook"
        )
    if receiver.kind == "apprise":
        status, said = await _run_apprise(url, "", "--dry-run")
        if status:
            hint = "`apprise --details` lists its services"
            raise InvalidArgument(f"Apprise doesn't take this URL: {said}", hint=hint)
        return
    with suppress(ValueError):
        parts = urlsplit(url)
        if parts.scheme in {"http", "https"} and parts.hostname and parts.port != 0:
            return
    raise InvalidArgument(
        f"a {receiver.kind} needs an http or https URL with a valid host and port"
    )


async def send(receiver: AlertReceiver, message: AlertMessage | None, workers: Workers) -> None:
    """Send a message, or call a heartbeat's URL.

    Raises InvalidArgument if the receiver refuses this very message, Unavailable or Unsupported.
    """
    if message and receiver.kind == "apprise":
        title = f"--title={message.title}"
        status, said = await _run_apprise(
            receiver.url, message.text, title, "-n", _LOOKS[message.event]
        )
        if status:
            raise Unavailable(f"Apprise failed: {said}")
        return
    try:
        async with (
            open_session(timeout=aiohttp.ClientTimeout(total=LIMIT_S)) as session,
            session.request(
                "GET" if receiver.is_heartbeat else "POST",
                receiver.url,
                data=None if receiver.is_heartbeat else msgspec.json.encode(message),
                headers={"Content-Type": "application/json"},
                ssl=await workers.run(client_context),
                proxy=read_proxies(os.environ).find(receiver.url),
                allow_redirects=receiver.is_heartbeat,  # a redirected POST loses its body
            ) as answer,
        ):
            status, said = answer.status, clean(answer.reason or "")
    except (aiohttp.ClientError, OSError, ValueError) as error:
        raise Unavailable(_hide_url(describe_failure(error), receiver)) from error
    if status >= 300:
        raise (InvalidArgument if status in _REFUSALS else Unavailable)(f"HTTP {status} {said}")


async def _run_apprise(url: str, body: str, *arguments: str) -> tuple[int, str]:
    """Run Apprise for one URL; return its status and its complaint, without the URL's words."""
    if not (program := APPRISE.find()):
        raise Unsupported("URLs other than http and https need Apprise", hint=APPRISE.hint())
    pipe = asyncio.subprocess.PIPE
    environment = {**os.environ, "APPRISE_URLS": url, "PYTHONUTF8": "1"}
    try:
        process = await asyncio.create_subprocess_exec(
            program,
            "-v",
            *arguments,
            env=environment,
            stdin=pipe,
            stdout=pipe,
            stderr=asyncio.subprocess.STDOUT,
        )
    except OSError as error:
        raise Unavailable(f"can't run {program}: {error}") from error
    try:
        async with asyncio.timeout(2 * LIMIT_S):
            output, _ = await process.communicate(body.encode())
    except TimeoutError:
        return 1, f"it took longer than {2 * LIMIT_S:g} s"
    finally:
        with suppress(ProcessLookupError):
            process.kill()
        await process.wait()
    lines = output.decode(errors="replace").splitlines()
    said = next((x for x in lines if " - WARNING - " in x or " - ERROR - " in x), "no reason given")
    return process.returncode or 0, _hide_url(said.split(" - ", 2)[-1], AlertReceiver(url))


def _hide_url(text: str, receiver: AlertReceiver) -> str:
    """Return an error's text without those words of the URL that its address doesn't show."""
    for word in sorted(re.findall(r"[^:/@?&=#,]{4,}", receiver.url), key=len, reverse=True):
        text = text if word in receiver.address else text.replace(word, "…")
    return clean(text)
