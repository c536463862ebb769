import os

import celery
from repeating import serve

application = celery.Celery("work", broker=os.environ["REDIS_URL"], backend=os.environ["REDIS_URL"])


@application.task(name="double")
def double(number):
    return 2 * number


if __name__ == "__main__":
    serve(lambda number: double.delay(number).get(), celery.exceptions.OperationalError)
