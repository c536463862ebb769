"""A small HTTP and HTTPS client with one kept connection and fixed credentials."""

import base64
import http.client
import json

from support.server import PATIENCE_SECONDS


def basic(name, password):
    return {"Authorization": "Basic " + base64.b64encode(f"{name}:{password}".encode()).decode()}


def bearer(token):
    return {"Authorization": f"Bearer {token}"}


class Web:
    def __init__(self, server, headers=None, context=None):
        self.headers = headers or {}
        address = {"host": "127.0.0.1", "port": server.http_port, "timeout": PATIENCE_SECONDS}
        if context:
            self.connection = http.client.HTTPSConnection(**address, context=context)
        else:
            self.connection = http.client.HTTPConnection(**address)

    def begin(self, line, body=None, headers=None):
        """Returns the response before its body has been read. Lists and dicts are sent as JSON."""
        body = json.dumps(body) if isinstance(body, list | dict) else body
        self.connection.request(*line.split(), body, self.headers | (headers or {}))
        return self.connection.getresponse()

    def ask(self, line, body=None, headers=None):
        response = self.begin(line, body, headers)
        response.body = response.read()
        return response

    def json(self, line, body=None, headers=None):
        return json.loads(self.ask(line, body, headers).body)

    def whoami(self, headers=None):
        """Returns the user's name, or the status of the refusal."""
        answer = self.json("POST /acl/whoami", headers=headers)
        return answer.get("result") or answer["status"]
