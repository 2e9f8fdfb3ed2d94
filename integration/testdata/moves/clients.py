"""A Python application for TestClusterClientsSurviveMoves, whose comment describes the requests on its input.
The arguments are the application's name and the addresses of the nodes."""
import collections
import json
import sys
import threading
import time

from redis.cluster import ClusterNode, RedisCluster
from redis.exceptions import RedisClusterException, RedisError

name, addresses = sys.argv[1], [address.split(":") for address in sys.argv[2:]]
lock = threading.Lock()
state = {"rounds": 0, "errors": collections.Counter(), "messages": collections.Counter()}


def connect():
    return RedisCluster(startup_nodes=[ClusterNode(host, int(port)) for host, port in addresses], decode_responses=True)


# The scanner and the subscriber send no commands that would correct their maps.
client, scanner, subscriber = connect(), connect(), connect().pubsub()
subscriber.ssubscribe(*[f"channel:{i}" for i in range(12)])


def work():
    while True:
        try:
            pipeline = client.pipeline()
            for i in range(12):
                pipeline.incr(f"{name}:{i}")
            pipeline.execute()
            with lock:
                state["rounds"] += 1
        except (RedisError, RedisClusterException) as e:
            with lock:
                state["rounds"] = 0
                state["errors"][str(e)] += 1
        time.sleep(0.1)


def listen():
    while True:
        try:
            message = subscriber.get_sharded_message()
        except RedisError:  # a node is down; the next call connects and subscribes again
            message = None
        if message is None:
            time.sleep(0.05)
        elif message["type"] == "smessage":
            with lock:
                state["messages"][message["data"]] += 1


for task in work, listen:
    threading.Thread(target=task, daemon=True).start()

for line in sys.stdin:
    (request,) = json.loads(line)
    if request == "scan":
        try:
            reply = {"Value": json.dumps(list(scanner.scan_iter(match="item:*", count=100)))}
        except (RedisError, RedisClusterException) as e:
            reply = {"Error": str(e)}
    else:
        with lock:
            reply = {"Value": json.dumps(state)}
            if request == "reset":
                state.update(rounds=0, errors=collections.Counter(), messages=collections.Counter())
    print(json.dumps(reply), flush=True)
