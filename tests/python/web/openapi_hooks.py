"""Keeps the requests that test_openapi.py generates from waiting, and its classes away from its keys.

Only valid values are replaced, so an invalid request stays invalid.
"""

import schemathesis

LEASE_MS_MAX = 3_600_000


def is_duration(value, least):
    if isinstance(value, list) and len(value) == 1:
        value = value[0]
    try:
        number = float(str(value))
    except ValueError:
        return False
    return number.is_integer() and least <= number <= LEASE_MS_MAX


@schemathesis.hook
def before_call(context, case, kwargs):
    query = case.query if isinstance(case.query, dict) else {}
    if case.path == "/api/v1/locks/{key}" and is_duration(query.get("wait"), 0):
        query["wait"] = 0
    if (case.method.upper(), case.path) == ("GET", "/cache/{key}") and is_duration(query.get("lease"), 1):
        # Every lease ends at once, and the next request waits for that instead of getting 503.
        query["lease"] = 1
        if is_duration(query.get("wait", 0), 0):
            query["wait"] = LEASE_MS_MAX
    if isinstance(case.body, dict) and isinstance(case.body.get("prefix"), str):
        case.body["prefix"] = "no-key-has-this:" + case.body["prefix"]
