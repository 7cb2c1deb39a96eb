"""Application for `gunicorn --preload`: it looks up the user in the path."""

import os
from collections.abc import Iterable
from wsgiref.types import StartResponse, WSGIEnvironment

from switchboard_service import Service

PATIENCE = float(os.environ["PATIENCE"])

service = Service(os.environ["API"], deadline=PATIENCE, attempt=PATIENCE)

# This leaves an open connection for the workers to inherit.
service.user("first")


def application(environment: WSGIEnvironment, start: StartResponse) -> Iterable[bytes]:
    user = service.user(environment["PATH_INFO"][1:]).user
    start("200 OK", [])
    return [user.encode()]
