import os
import sys

import redis
import rq

queue = rq.Queue(connection=redis.Redis.from_url(os.environ["REDIS_URL"]))
for line in sys.stdin:
    job = queue.enqueue("operator.mul", 2, int(line))
    while not (result := job.latest_result(timeout=1)):
        pass
    print(result.return_value, flush=True)
