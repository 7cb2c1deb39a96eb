"""Hook for generated requests, so that the cluster under test stays whole and contacts only the test."""

import os
from typing import Any

import schemathesis
from schemathesis import Case, HookContext

TEST = os.environ["TEST_ADDRESS"]

# Fields that make a process open connections, with their only value.
ADDRESSES = {"url": f"http://{TEST}/", "deliver_url": f"http://{TEST}/", "peer": TEST}

# Routes whose bodies have such fields.
CALLERS = ("/v1/webhooks", "/v1/sessions:sync", "/v1/cluster/members", "/v1/apps", "/v1/apps/{id}")

LONGEST_WAIT_MS = 100
NEVER_A_MEMBER = 99


def harmless(body: dict[str, Any]) -> dict[str, Any]:
    """Body whose addresses lead to the test, and which asks for no long wait."""
    body = {name: ADDRESSES.get(name, value) for name, value in body.items()}
    if isinstance(body.get("webhooks"), list):
        body["webhooks"] = [harmless(hook) if isinstance(hook, dict) else None for hook in body["webhooks"]]
    wait = body.get("timeout_ms")
    if isinstance(wait, int) or (wait is None and "ack" in body):
        body["timeout_ms"] = min(wait or LONGEST_WAIT_MS, LONGEST_WAIT_MS)
    return body


@schemathesis.hook
def before_call(context: HookContext, case: Case[Any], kwargs: dict[str, Any]) -> None:
    """Changes the request that is about to be sent."""
    if isinstance(case.body, dict):
        case.body = harmless(case.body)
    elif case.path in CALLERS:
        case.body = {}
    if case.query and not {"revision", "min_revision"}.isdisjoint(case.query):
        case.query["timeout_ms"] = str(LONGEST_WAIT_MS)
    if case.path == "/v1/cluster/members/{id}":
        case.path_parameters = {"id": NEVER_A_MEMBER}
