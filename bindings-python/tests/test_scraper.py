"""`examples/python/scraper.py` survives an outage of the site and a kill."""

from __future__ import annotations

import subprocess
import sys
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

import pytest

from conftest import PROJECT, run, wait_until

PAGES = {
    "/docs/": b'<a href="a">, <a href="b#top">, <a href="/outside">',
    "/docs/a": b'<a href="/docs/">, <a href="c">',
    "/docs/b": b'<a href="c">, <a href="missing">',
    "/docs/c": b"the end",
}


def test_scraper_continues_after_an_outage_and_a_kill(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    requests: list[str] = []
    failing = {"/docs/a", "/docs/b"}

    class Site(BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            requests.append(self.path)
            self.send_response(503 if self.path in failing else 200 if self.path in PAGES else 404)
            self.end_headers()
            self.wfile.write(PAGES.get(self.path, b""))

    def saved() -> set[bytes]:
        return {file.read_bytes() for file in tmp_path.glob("pages/*.html")}

    monkeypatch.setenv("no_proxy", "*")
    with ThreadingHTTPServer(("127.0.0.1", 0), Site) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        url = f"http://127.0.0.1:{server.server_port}/docs/"
        command = [sys.executable, str(PROJECT / "examples/python/scraper.py"), str(tmp_path), url]
        with subprocess.Popen(command) as child:
            try:
                wait_until(lambda: requests.count("/docs/a") >= 2 and saved() == {PAGES["/docs/"]})
            finally:
                child.kill()
        failing.clear()
        requests.clear()
        run(*command)
        server.shutdown()
    assert saved() == set(PAGES.values())
    assert set(requests) == {"/docs/a", "/docs/b", "/docs/c", "/docs/missing"}
