import os
import sys

from django.conf import settings
from django.core.cache import cache

BACKEND = "django.core.cache.backends.redis.RedisCache"
settings.configure(CACHES={"default": {"BACKEND": BACKEND, "LOCATION": os.environ["REDIS_URL"]}})
cache.set("factor", 2, timeout=None)
for line in sys.stdin:
    cache.set_many({"number": int(line), "other": 0})
    found = cache.get_many(["factor", "number"])
    print(found["factor"] * found["number"], flush=True)
