"""Reads /metrics with the parser of the Prometheus client library."""

import urllib.request

from prometheus_client.parser import text_string_to_metric_families


def scrape(server, token="token"):
    """The families by name."""
    request = urllib.request.Request(f"{server.url}/metrics", headers={"Authorization": f"Bearer {token}"})
    with urllib.request.urlopen(request) as answer:
        assert answer.headers["content-type"].startswith("text/plain; version=0.0.4")
        families = list(text_string_to_metric_families(answer.read().decode()))
    by_name = {family.name: family for family in families}
    assert len(by_name) == len(families), "each metric stands in one place"
    return by_name
