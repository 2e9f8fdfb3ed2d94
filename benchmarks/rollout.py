"""Writes 100 keys per second with redis-py's default settings until its input ends, and then prints a JSON summary.

The argument is a file with the ports of the ready nodes. Each new connection picks one, as a load balancer would."""
import json
import random
import select
import sys

import redis


class Balanced(redis.Connection):
    def _connect(self):
        with open(sys.argv[1]) as ready:
            self.port = int(random.choice(ready.read().split()))
        return super()._connect()


client = redis.Redis(host="127.0.0.1")
client.connection_pool.connection_class = Balanced
writes, errors = 0, []
while not select.select([sys.stdin], [], [], 0.01)[0]:
    writes += 1
    try:
        client.set(f"redis-py:{writes % 1000}", writes)
    except redis.RedisError as e:
        errors.append(repr(e))
print(json.dumps({"version": redis.__version__, "writes": writes, "errors": errors}))
