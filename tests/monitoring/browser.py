"""Headless Chromium, controlled through the pipes of its DevTools protocol."""

import base64
import json
import os
import subprocess
from pathlib import Path

from stores import wait_until

FLAGS = [
    "--headless",
    "--remote-debugging-pipe",
    "--disable-background-networking",
    "--disable-component-update",
    "--disable-gpu",
    "--disable-quic",
    "--disable-sync",
    "--hide-scrollbars",
    "--log-level=3",
    "--no-first-run",
]


class Browser:
    """A browser with one tab."""

    def __init__(self, profile):
        # Chromium does not start as root with its sandbox.
        flags = FLAGS + ["--no-sandbox"] * (os.geteuid() == 0) + [f"--user-data-dir={profile}"]
        # It reads commands from descriptor 3, and answers on 4.
        command = ["sh", "-c", 'exec chromium "$@" 3<&0 4>&1 </dev/null >&2', "sh", *flags]
        self.process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE)
        self.received = b""
        self.calls = 0
        self.session = {}
        target = self.call("Target.createTarget", url="about:blank")
        self.session = self.call("Target.attachToTarget", flatten=True, **target)

    def close(self):
        self.process.stdin.close()
        self.process.terminate()
        self.process.wait()

    def call(self, method, **params):
        self.calls += 1
        request = {"id": self.calls, "method": method, "params": params, **self.session}
        self.process.stdin.write(json.dumps(request).encode() + b"\0")
        self.process.stdin.flush()
        while (message := self.receive()).get("id") != self.calls:
            pass
        assert "error" not in message, message
        return message["result"]

    def receive(self):
        while b"\0" not in self.received:
            data = self.process.stdout.read1(1 << 20)
            assert data, "Chromium has ended"
            self.received += data
        message, self.received = self.received.split(b"\0", 1)
        return json.loads(message)

    def open(self, url):
        self.resize(1360, 900)
        self.call("Page.navigate", url=url)
        loaded = f"location.href == '{url}' && document.readyState == 'complete'"
        wait_until(lambda: self.evaluate(loaded))

    def resize(self, width, height, scheme="light"):
        size = {"width": width, "height": height, "deviceScaleFactor": 1, "mobile": False}
        self.call("Emulation.setDeviceMetricsOverride", **size)
        features = [{"name": "prefers-color-scheme", "value": scheme}]
        self.call("Emulation.setEmulatedMedia", features=features)

    def evaluate(self, expression):
        result = self.call("Runtime.evaluate", expression=expression, returnByValue=True)
        assert "exceptionDetails" not in result, result
        return result["result"].get("value")

    def text(self, selector):
        """Returns the visible text of the elements that match."""
        found = f"[...document.querySelectorAll('{selector}')]"
        return self.evaluate(found + ".filter(e => e.checkVisibility()).map(e => e.innerText) + ''")

    def wait_for(self, selector, text):
        wait_until(lambda: text in self.text(selector), lambda: self.text("body"))

    def check_layouts(self, name):
        """Checks that the page fits a phone and a desktop, and saves screenshots for people."""
        folder = Path(os.environ["SPANLOG_SCREENSHOTS"])
        folder.mkdir(parents=True, exist_ok=True)
        for layout, width, scheme in [("narrow", 390, "dark"), ("wide", 1360, "light")]:
            self.resize(width, 1400, scheme)
            assert self.evaluate("document.documentElement.scrollWidth") <= width
            image = self.call("Page.captureScreenshot")["data"]
            (folder / f"{name}-{layout}.png").write_bytes(base64.b64decode(image))
