import os

import redis
import rq
from repeating import serve

queue = rq.Queue(connection=redis.Redis.from_url(os.environ["REDIS_URL"]))


def double(number):
    job = queue.enqueue("operator.mul", 2, number)
    while not (result := job.latest_result(timeout=1)):
        pass
    return result.return_value


serve(double, (redis.ConnectionError, redis.TimeoutError))
