import sys
import time


def serve(double, errors):
    """Prints the double of each number on the input. A call that fails with one of the errors is repeated."""
    for line in sys.stdin:
        while True:
            try:
                print(double(int(line)), flush=True)
                break
            except errors as error:
                print(f"{sys.argv[0]} repeats a call after {error!r}", file=sys.stderr)
                time.sleep(0.1)
