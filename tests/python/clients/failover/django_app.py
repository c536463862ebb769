import os

import redis
from django.conf import settings
from django.core.cache import cache
from repeating import serve


def double(number):
    cache.set_many({"number": number, "other": 0})
    found = cache.get_many(["factor", "number"])
    return found["factor"] * found["number"]


BACKEND = "django.core.cache.backends.redis.RedisCache"
settings.configure(CACHES={"default": {"BACKEND": BACKEND, "LOCATION": os.environ["REDIS_URL"]}})
cache.set("factor", 2, timeout=None)
serve(double, (redis.ConnectionError, redis.TimeoutError))
