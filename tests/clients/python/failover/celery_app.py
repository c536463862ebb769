import os
import sys

import celery

application = celery.Celery("work", broker=os.environ["REDIS_URL"], backend=os.environ["REDIS_URL"])


@application.task(name="double")
def double(number):
    return 2 * number


if __name__ == "__main__":
    for line in sys.stdin:
        print(double.delay(int(line)).get(), flush=True)
