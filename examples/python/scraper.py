"""Downloads all pages below a URL with four threads: `python scraper.py DIR URL`.

Failed downloads are retried with increasing delays. After a crash, run it again to continue.
"""

import functools
import hashlib
import re
import sys
import time
from pathlib import Path
from urllib.error import HTTPError
from urllib.parse import urljoin
from urllib.request import urlopen

import spanlog


def scrape(job: spanlog.Message, jobs: spanlog.Cursor, site: str, pages: Path) -> None:
    url, file = job.text(), pages / f"{hashlib.sha256(job.body).hexdigest()}.html"
    if file.exists():
        return
    try:
        with urlopen(url, timeout=20) as response:
            html = response.read()
    except HTTPError as error:
        if error.code in (404, 410):
            raise spanlog.PermanentError(f"{url} does not exist") from error
        raise
    for link in re.findall(r'href="([^"#]+)', html.decode(errors="replace")):
        if (target := urljoin(url, link)).startswith(site):
            jobs.put(target)
    # The file appears last, so a crash cannot lose the links of a saved page.
    partial = pages / f"{job.queue_offset}-{job.attempt}.part"
    partial.write_bytes(html)
    partial.replace(file)


def main(root: Path, site: str) -> None:
    (pages := root / "pages").mkdir(parents=True, exist_ok=True)
    with spanlog.Store(root / "jobs") as store:
        jobs = store.cursor("urls", "scraper", max_attempts=12)  # then moved to %DLQ%scraper
        jobs.put(site)
        handler = functools.partial(scrape, jobs=jobs, site=site, pages=pages)
        with spanlog.Worker(jobs, handler, concurrency=4, backoff=0.2):
            while jobs.qsize():  # includes jobs that are running or waiting for a retry
                time.sleep(0.1)


if __name__ == "__main__":
    main(Path(sys.argv[1]), sys.argv[2].rstrip("/") + "/")
