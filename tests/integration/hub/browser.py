"""A headless Chromium, driven over its DevTools protocol: pages as a person sees them.

Pages run without JavaScript (`Emulation.setScriptExecutionDisabled`); forms are filled through the
protocol's own evaluation, which stays allowed, and sent by the browser.
"""

import asyncio
import base64
import json
import os
import shutil
import tempfile
from pathlib import Path

import aiohttp

from support.programs import program
from unit.hub.servers import Program

FLAGS = (
    *("--headless", "--no-sandbox", "--disable-gpu", "--disable-quic", "--no-first-run"),
    *("--disable-background-networking", "--disable-component-update", "--disable-sync"),
    *("--disable-dev-shm-usage", "--hide-scrollbars", "--remote-debugging-port=0"),
    "--disable-lcd-text",  # colored text edges enlarge a screenshot, and suit only one display
)


class Browser(Program):
    """One page at a time. Use as a context manager."""

    def start(self) -> None:
        self._home = Path(tempfile.mkdtemp(prefix="sampan-chromium-"))
        self.log = self._home / "log"
        self._port_file = self._home / "DevToolsActivePort"
        words = (program("chromium", "google-chrome"), *FLAGS, f"--user-data-dir={self._home}")
        environment = {**os.environ, "TMPDIR": str(self._home)}  # it leaves a folder there
        self.launch(*words, "about:blank", env=environment)
        self._loop = asyncio.new_event_loop()
        self._number = 0
        self._events = []
        self._loop.run_until_complete(self._connect())
        for domain in ("Page", "Runtime", "Network", "Log"):
            self.send(f"{domain}.enable")
        self.send("Emulation.setScriptExecutionDisabled", value=True)

    def answers(self) -> bool:
        return self._port_file.exists() and "\n" in self._port_file.read_text()

    def __exit__(self, *_: object) -> None:
        self._loop.run_until_complete(self._socket.close())
        self._loop.run_until_complete(self._session.close())
        self._loop.close()
        self.stop()
        shutil.rmtree(self._home, ignore_errors=True)

    async def _connect(self) -> None:
        port = self._port_file.read_text().split()[0]
        self._session = aiohttp.ClientSession()
        page = await asyncio.wait_for(self._wait_for_page(port), 120)
        self._socket = await self._session.ws_connect(page["webSocketDebuggerUrl"], max_msg_size=0)

    async def _wait_for_page(self, port: str) -> dict:
        """Return the first tab. Chromium opens its DevTools port before it creates the tab."""
        while True:
            async with self._session.get(f"http://127.0.0.1:{port}/json/list") as answer:
                pages = [target for target in await answer.json() if target["type"] == "page"]
            if pages:
                return pages[0]
            await asyncio.sleep(0.05)

    def send(self, method: str, **parameters: object) -> dict:
        self._number += 1
        request = {"id": self._number, "method": method, "params": parameters}
        self._loop.run_until_complete(self._socket.send_json(request))
        while (message := self._receive()).get("id") != self._number:
            pass
        assert "error" not in message, message
        return message["result"]

    def _receive(self) -> dict:
        message = self._loop.run_until_complete(self._socket.receive_json(timeout=120))
        if "method" in message:
            self._events.append(message)
        return message

    def _loaded(self) -> None:
        while not any(event["method"] == "Page.loadEventFired" for event in self._events):
            self._receive()

    def open(self, url: str) -> None:
        self._events.clear()
        self.send("Page.navigate", url=url)
        self._loaded()

    def evaluate(self, expression: str) -> object:
        result = self.send(
            "Runtime.evaluate", expression=expression, returnByValue=True, awaitPromise=True
        )
        assert "exceptionDetails" not in result, result
        return result["result"].get("value")

    def submit(self, form: str, **fields: str) -> None:
        """Fill the fields of the form (a CSS selector) and press its first button."""
        for name, value in fields.items():
            element = f"document.querySelector({json.dumps(form)}).elements[{json.dumps(name)}]"
            self.evaluate(f"{element}.value = {json.dumps(value)}")
        self.press(form + " button")

    def press(self, selector: str) -> None:
        """Click on what leads to another page."""
        self._events.clear()
        self.evaluate(f"document.querySelector({json.dumps(selector)}).click()")
        self._loaded()

    def text(self) -> str:
        return str(self.evaluate("document.body.innerText"))

    def look(self, *, width: int = 1280, height: int = 900, dark: bool = False) -> None:
        size = {"width": width, "height": height, "deviceScaleFactor": 1}
        self.send("Emulation.setDeviceMetricsOverride", **size, mobile=width < 600)
        scheme = {"name": "prefers-color-scheme", "value": "dark" if dark else "light"}
        still = {"name": "prefers-reduced-motion", "value": "reduce"}  # no colours under way
        self.send("Emulation.setEmulatedMedia", features=[scheme, still])

    def picture(self, *, whole: bool = False) -> bytes:
        """A PNG."""
        shot = self.send("Page.captureScreenshot", format="png", captureBeyondViewport=whole)
        return base64.b64decode(shot["data"])

    def complaints(self) -> list[str]:
        """Return the browser's log for this page: blocked content, failed requests."""
        added = [event for event in self._events if event["method"] == "Log.entryAdded"]
        return [message["params"]["entry"]["text"] for message in added]
