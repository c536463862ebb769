"""Writes and counts many numbered keys in pipelines."""

VALUE = b"v" * 4000
MB = 1 << 20


def run(client, commands):
    """Runs commands in pipelines. Returns the replies, errors included."""
    commands, replies = list(commands), []
    for first in range(0, len(commands), 100):
        pipeline = client.pipeline(transaction=False)
        for command in commands[first : first + 100]:
            pipeline.execute_command(*command)
        replies += pipeline.execute(raise_on_error=False)
    return replies


def errors(replies):
    return [reply for reply in replies if isinstance(reply, Exception)]


def write(client, numbers, *options):
    return run(client, (("SET", f"key:{number}", VALUE, *options) for number in numbers))


def count(client, numbers):
    return sum(run(client, (("EXISTS", f"key:{number}") for number in numbers)))
