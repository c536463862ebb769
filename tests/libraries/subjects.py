"""Gives every library the interface of the blocking `Cache`, for test_scenarios.py."""

import asyncio
import contextlib
import itertools
import json
import logging
import pathlib
import re
import subprocess
import threading
from concurrent.futures import Future

import ringlane
from ringlane.django import RinglaneCache

from kinds import HOST, Driven
from support.cluster import PATIENCE_SECONDS


def begin(work, *args, **kwargs):
    """Runs `work` in a thread of its own, and returns its future."""
    future = Future()

    def run():
        try:
            future.set_result(work(*args, **kwargs))
        except BaseException as error:
            future.set_exception(error)

    threading.Thread(target=run, daemon=True).start()
    return future


class Awaiting(Driven):
    def get_or_compute(self, key, compute, **options):
        return self.__getattr__("get_or_compute")(key, lambda: asyncio.to_thread(compute), **options)

    def get_or_compute_many(self, keys, compute, **options):
        call = self.__getattr__("get_or_compute_many")
        return call(keys, lambda it: asyncio.to_thread(compute, it), **options)


class Django:
    def __init__(self, port, settings):
        options = {"ringlane": settings, "serializer": json}
        self.backend = RinglaneCache(
            f"redis://{HOST}:{port}", {"KEY_FUNCTION": lambda key, *_: key, "OPTIONS": options}
        )
        self.get, self.invalidate = self.backend.get, self.backend.invalidate

    def __getattr__(self, name):
        return getattr(self.backend.ringlane, name)

    def get_or_compute(self, key, compute, ttl=None, **options):
        return self.backend.get_or_set(key, compute, ttl, **options)

    def set(self, key, value, ttl=None, **options):
        return not self.backend.set_many({key: value}, ttl, **options)


ERRORS = {"UnavailableError": ringlane.Unavailable, "TypeError": TypeError, "LookupError": LookupError}


class Node:
    """The process of subject.js."""

    def __init__(self):
        program = pathlib.Path(__file__).with_name("subject.js")
        self.process = subprocess.Popen(["node", program], stdin=subprocess.PIPE, stdout=subprocess.PIPE)
        self._ids, self._known, self._thread = itertools.count(), {}, threading.local()
        begin(self._listen)

    def call(self, target, method, *args):
        future, computation = Future(), getattr(self._thread, "computation", None)
        self._say(id=self._id_of(future), target=target, method=method, args=args, computation=computation)
        reply = future.result(PATIENCE_SECONDS)
        if "error" in reply:
            raise ERRORS.get(reply["error"], RuntimeError)(reply["message"])
        return reply.get("value")

    def _id_of(self, thing):
        self._known[id := next(self._ids)] = thing
        return id

    def _encode(self, value):
        if value is list:
            return {"$list": True}
        return {"$callee": self._id_of(value)} if callable(value) else {"$object": True}

    def _say(self, **message):
        self.process.stdin.write(json.dumps(message, default=self._encode).encode() + b"\n")
        self.process.stdin.flush()

    def _listen(self):
        for message in map(json.loads, self.process.stdout):
            if "warning" in message:
                logging.getLogger("ringlane").warning(message["warning"])
            elif "callee" in message:
                begin(self._compute, **message)
            else:
                self._known.pop(message["id"]).set_result(message)

    def _compute(self, callee, computation, args):
        self._thread.computation = computation
        try:
            self._say(computation=computation, value=self._known[callee](*args))
        except Exception as error:
            self._say(computation=computation, error=type(error).__name__)


def camel(name):
    return re.sub(r"_(.)", lambda it: it[1].upper(), name)


def translated(options):
    durations = ("ttl", "stale", "lease", "timeout", "per")
    return {camel(name): f"{value}s" if name in durations else value for name, value in options.items()}


class TypeScript:
    def __init__(self, node, kind, port, settings):
        self._node, self._id = node, node.call(None, "open", kind, port, translated(settings))

    def __getattr__(self, name):
        return lambda *args, **options: self._node.call(self._id, camel(name), *args, translated(options))

    def cached(self, key=None, **options):
        def decorate(function):
            id = self.__getattr__("cached")(
                function, **options | ({"key": {"$template": key}} if key else {})
            )
            call = lambda *args: self._node.call(id, "call", None, *args)
            call.invalidate = lambda *args: self._node.call(id, "invalidate", *args)
            return call

        return decorate

    @contextlib.contextmanager
    def lock(self, name):
        """Takes the lock, but releases it before the block."""
        yield self.__getattr__("lock")(name, list)
