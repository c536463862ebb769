"""A TCP proxy that stands for a wide-area network and a load balancer: it delays bytes, and can be broken."""

import asyncio
import contextlib
import socket
import threading

CHUNK_BYTES = 1 << 18
# The most chunks that are under way in one direction of a connection.
CHUNKS_MAX = 1024


class Proxy:
    """Passes each connection to the first target that accepts it. The delay applies in each direction."""

    def __init__(self, targets, delay_seconds=0, host="127.0.0.1", port=0):
        self.targets, self.delay_seconds = targets, delay_seconds
        self.listener = socket.socket(proto=socket.IPPROTO_TCP)
        self.listener.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, port != 0)
        self.listener.bind((host, port))
        self.port = self.listener.getsockname()[1]
        # The bytes passed so far, in both directions.
        self.bytes = 0
        self.is_broken = False
        self.is_passing = asyncio.Event()
        self.is_passing.set()
        self.connections = set()
        self.loop = asyncio.new_event_loop()
        self.thread = threading.Thread(target=self.loop.run_forever, daemon=True)

    def __enter__(self):
        self.thread.start()
        self.server = self._run(asyncio.start_server(self._accept, sock=self.listener, limit=CHUNK_BYTES))
        return self

    def __exit__(self, *_):
        self.loop.call_soon_threadsafe(self.server.close)
        self._run(self._break())
        self.loop.call_soon_threadsafe(self.loop.stop)
        self.thread.join()
        self.loop.close()

    @contextlib.contextmanager
    def broken(self):
        """Closes all connections and any new one. The bytes under way are lost."""
        self._run(self._break())
        try:
            yield
        finally:
            self.is_broken = False

    @contextlib.contextmanager
    def stalled(self):
        """Passes nothing, as a network that drops packets. The bytes arrive afterwards."""
        self.loop.call_soon_threadsafe(self.is_passing.clear)
        try:
            yield
        finally:
            self.loop.call_soon_threadsafe(self.is_passing.set)

    def inspector(self, caller_port):
        """Returns what sees each chunk of one direction of a connection. An OSError from it closes that connection."""
        return lambda chunk: None

    def _run(self, coroutine):
        return asyncio.run_coroutine_threadsafe(coroutine, self.loop).result()

    async def _break(self):
        self.is_broken = True
        for task in self.connections:
            task.cancel()
        await asyncio.gather(*self.connections, return_exceptions=True)

    def _accept(self, reader, writer):
        if self.is_broken:
            writer.close()
            return
        task = self.loop.create_task(self._serve(reader, writer))
        self.connections.add(task)
        task.add_done_callback(self.connections.discard)
        task.add_done_callback(lambda _: writer.close())

    async def _serve(self, reader, writer):
        for target in self.targets:
            with contextlib.suppress(OSError):
                far_reader, far_writer = await asyncio.open_connection(*target, limit=CHUNK_BYTES)
                break
        else:
            return
        _, caller_port = writer.get_extra_info("peername")
        with contextlib.closing(far_writer):
            try:
                async with asyncio.TaskGroup() as tasks:
                    for source, sink in [(reader, far_writer), (far_reader, writer)]:
                        chunks = asyncio.Queue(CHUNKS_MAX)
                        inspect = self.inspector(caller_port)
                        tasks.create_task(self._receive(source, chunks, inspect))
                        tasks.create_task(self._send(chunks, sink))
            except* OSError:
                pass

    async def _receive(self, source, chunks, inspect):
        chunk = None
        while chunk != b"":
            chunk = await source.read(CHUNK_BYTES)
            inspect(chunk)
            await chunks.put((self.loop.time() + self.delay_seconds, chunk))

    async def _send(self, chunks, sink):
        while True:
            due, chunk = await chunks.get()
            await asyncio.sleep(due - self.loop.time())
            await self.is_passing.wait()
            if not chunk:
                raise ConnectionAbortedError
            self.bytes += len(chunk)
            sink.write(chunk)
            await sink.drain()
