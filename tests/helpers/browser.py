"""A headless Chromium for tests of web pages, driven over the WebDriver protocol."""

from __future__ import annotations

import base64
import json
import os
import re
import shutil
import subprocess
import time
import urllib.error
import urllib.request
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any

from tests.helpers.waiting import GUARD_S

BROWSER, DRIVER = "chromium", "chromedriver"
_STARTED = re.compile(r"successfully on port (\d+)|IPv4 port not available")


def missing() -> str:
    """Why there is no browser; empty if there is one."""
    if shutil.which(BROWSER) and shutil.which(DRIVER):
        return ""
    return "no Chromium: run `make install-browser` as root"


class Browser:
    """One window."""

    def __init__(self, url: str, capabilities: dict[str, Any]) -> None:
        self._url = url
        self._session = f"{url}/session"
        answer = self._ask("", {"capabilities": {"alwaysMatch": capabilities}})
        self._session += f"/{answer['sessionId']}"

    def _ask(self, path: str, body: dict[str, Any] | None = None, method: str = "POST") -> Any:
        data = None if body is None else json.dumps(body).encode()
        request = urllib.request.Request(self._session + path, data, method=method)
        request.add_header("content-type", "application/json")
        try:
            with urllib.request.urlopen(request, timeout=GUARD_S) as answer:
                return json.load(answer)["value"]
        except urllib.error.HTTPError as error:
            raise AssertionError(json.load(error)["value"]["message"]) from None

    def open(self, url: str) -> None:
        """Opens a page, and waits until it is loaded."""
        self._ask("/url", {"url": url})

    def reload(self) -> None:
        """Loads the page again."""
        self._ask("/refresh", {})

    def run(self, script: str, *arguments: Any) -> Any:
        """What a function with this body returns in the page."""
        return self._ask("/execute/sync", {"script": script, "args": list(arguments)})

    def command(self, name: str, **parameters: Any) -> Any:
        """Runs a command of the browser's own protocol."""
        return self._ask("/goog/cdp/execute", {"cmd": name, "params": parameters})

    def show(self, width: int, height: int = 900, *, dark: bool = False) -> None:
        """Sets the size of the page and the colours that the user prefers."""
        self.command(
            "Emulation.setDeviceMetricsOverride",
            width=width,
            height=height,
            deviceScaleFactor=1,
            mobile=width < 600,
        )
        scheme = {"name": "prefers-color-scheme", "value": "dark" if dark else "light"}
        self.command("Emulation.setEmulatedMedia", features=[scheme])

    def picture(self, path: Path, *, whole: bool = True) -> None:
        """Saves the page as a PNG."""
        answer = self.command("Page.captureScreenshot", captureBeyondViewport=whole)
        path.write_bytes(base64.b64decode(answer["data"]))

    def text(self) -> str:
        """What the page says."""
        return str(self.run("return document.body.innerText"))

    def wait(self, script: str, seconds: float = GUARD_S) -> None:
        """Waits until the script returns something true."""
        began = time.monotonic()
        while not self.run(script):
            waited = time.monotonic() - began
            assert waited < seconds, f"not within {seconds} s: {script}\n{self.text()}"
            time.sleep(0.05)

    def wait_for(self, text: str, seconds: float = GUARD_S) -> None:
        """Waits until the page says this."""
        self.wait(f"return document.body.innerText.includes({json.dumps(text)})", seconds)

    def press(self, *keys: str) -> None:
        """Presses keys one after the other. ``\\ue004`` is Tab, ``\\ue007`` Enter."""
        pressed = [{"type": kind, "value": key} for key in keys for kind in ("keyDown", "keyUp")]
        self._ask("/actions", {"actions": [{"type": "key", "id": "keyboard", "actions": pressed}]})

    def errors(self) -> list[str]:
        """The warnings and errors of the console since the last call."""
        lines = self._ask("/se/log", {"type": "browser"})
        return [line["message"] for line in lines if line["level"] != "INFO"]

    def requested(self) -> set[str]:
        """The URLs that the browser has asked for since the last call."""
        lines = self._ask("/se/log", {"type": "performance"})
        events = [json.loads(line["message"])["message"] for line in lines]
        sent = [event["params"] for event in events if event["method"] == "Network.requestWillBeSent"]
        return {one["request"]["url"] for one in sent}

    def close(self) -> None:
        """Closes the window."""
        with suppress(OSError):
            self._ask("", method="DELETE")


@contextmanager
def browser(folder: Path) -> Iterator[Browser]:
    """A browser that keeps its files in ``folder``."""
    driver, port = _start_driver(folder)
    try:
        options = {
            "binary": shutil.which(BROWSER),
            "args": [
                "--headless=new",
                "--no-sandbox",
                "--disable-dev-shm-usage",
                "--disable-gpu",
                "--hide-scrollbars",
                "--disable-background-networking",
                "--disable-component-update",
                "--no-first-run",
                f"--user-data-dir={folder / 'profile'}",
            ],
        }
        opened = Browser(
            f"http://127.0.0.1:{port}",
            {
                "goog:chromeOptions": options,
                "goog:loggingPrefs": {"browser": "ALL", "performance": "ALL"},
                "acceptInsecureCerts": True,  # Clusters of tests have their own CA.
            },
        )
        try:
            yield opened
        finally:
            opened.close()
    finally:
        driver.terminate()
        driver.wait()


def _start_driver(folder: Path) -> tuple[subprocess.Popen[bytes], str]:
    """Starts the driver, and returns its port. It chooses one that is free for IPv6, and ends if another
    program has it for IPv4. Then it is started again."""
    log = folder / "driver.log"
    while True:
        with log.open("w") as output:
            driver = subprocess.Popen(
                [DRIVER, "--port=0"], stdout=output, stderr=output, env={**os.environ, "HOME": str(folder)}
            )
        try:
            found = _until(lambda: _STARTED.search(log.read_text()), log)
        except BaseException:
            driver.kill()
            driver.wait()
            raise
        if found[1]:
            return driver, found[1]
        driver.wait()


def _until(look: Callable[[], re.Match[str] | None], log: Path) -> re.Match[str]:
    deadline = time.monotonic() + GUARD_S
    while (found := look()) is None:
        assert time.monotonic() < deadline, log.read_text()
        time.sleep(0.05)
    return found
