"""Downloads all pages below a URL with four threads: `python scraper.py DIR URL`.

Failed downloads are retried with increasing delays. After a crash, run it again to continue.
"""

import hashlib
import re
import sys
from concurrent.futures import ThreadPoolExecutor
from http.client import HTTPException
from pathlib import Path
from urllib.error import HTTPError
from urllib.parse import urljoin
from urllib.request import urlopen

import spanlog


def scrape(job: spanlog.Message, jobs: spanlog.Cursor, site: str, pages: Path) -> None:
    url, file = job.body.decode(), pages / f"{hashlib.sha256(job.body).hexdigest()}.html"
    if file.exists():
        return
    with urlopen(url, timeout=20) as response:
        html = response.read()
    for link in re.findall(r'href="([^"#]+)', html.decode(errors="replace")):
        if (target := urljoin(url, link)).startswith(site):
            jobs.put(target.encode())
    # The file appears last, so a crash cannot lose the links of a saved page.
    partial = pages / f"{job.queue_offset}-{job.attempt}.part"
    partial.write_bytes(html)
    partial.replace(file)


def work(jobs: spanlog.Cursor, site: str, pages: Path) -> None:
    while jobs.qsize():  # includes jobs that are running or waiting for a retry
        if (job := jobs.get(timeout=0.2)) is None:
            continue
        try:
            scrape(job, jobs, site, pages)
        except (OSError, HTTPException, ValueError) as error:
            print(f"{job.body.decode()}: {error}", file=sys.stderr)
            if not (isinstance(error, HTTPError) and error.code in (404, 410)):
                jobs.nack(job, delay=0.1 * 2**job.attempt)
                continue
        jobs.ack(job)


def main(root: Path, site: str) -> None:
    (pages := root / "pages").mkdir(parents=True, exist_ok=True)
    # The store closes first, which stops the threads after Ctrl-C.
    with ThreadPoolExecutor() as pool, spanlog.open(root / "jobs") as store:
        jobs = store.cursor("scraper", "urls", max_attempts=12)  # then moved to %DLQ%scraper
        jobs.put(site.encode())
        for worker in [pool.submit(work, jobs, site, pages) for _ in range(4)]:
            worker.result()


if __name__ == "__main__":
    main(Path(sys.argv[1]), sys.argv[2].rstrip("/") + "/")
