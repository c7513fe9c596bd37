"""A web application with a worker: `python web_app.py`, then `curl localhost:8000?ann`."""

from threading import Thread
from wsgiref.simple_server import make_server

import spanlog


def app(request, respond):
    jobs.put({"to": request["QUERY_STRING"]})
    respond("202 Accepted", [])
    return []


jobs = spanlog.Store("mails", shared=True).cursor("mails", "mailer")
server = make_server("localhost", 8000, app)
Thread(target=server.serve_forever, daemon=True).start()
spanlog.Worker(jobs, lambda job: print("mail to", job.json()["to"]), concurrency=4).run()
