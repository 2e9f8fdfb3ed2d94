# Runs the steps of TestClientLibraries with redis-py.
import sys

import redis
from redis.sentinel import Sentinel

topology, pipeline, keys = sys.argv[1], int(sys.argv[2]), [f"key {i}" for i in range(300)]
nodes = [address.rsplit(":", 1) for address in sys.argv[3:]]

masters = {}  # the targets of keyless commands; by default, a cluster client sends DBSIZE to one node
if topology == "cluster":
    from redis.cluster import ClusterNode, RedisCluster

    client = RedisCluster(startup_nodes=[ClusterNode(host, int(port)) for host, port in nodes], decode_responses=True)
    masters["target_nodes"] = RedisCluster.PRIMARIES
    replicas = RedisCluster(
        startup_nodes=[ClusterNode(host, int(port)) for host, port in nodes], read_from_replicas=True, decode_responses=True
    )
elif topology == "sentinel":
    sentinel = Sentinel(nodes)
    client = sentinel.master_for("mymaster", decode_responses=True)
    replicas = sentinel.slave_for("mymaster", decode_responses=True)
else:
    client = replicas = redis.Redis(*nodes[0], decode_responses=True)


def report(*words):
    print(*words, flush=True)


report("scan", len(list(client.scan_iter(count=50))))
report("dbsize", client.dbsize(**masters))

batch = client.pipeline(transaction=False)
for i in range(pipeline):
    batch.get(keys[i % len(keys)])
report("pipeline", batch.execute().count("v"))

found = 0
while found < len(keys):
    found = sum(replicas.get(key) == "v" for key in keys)
report("replicas", found)

listener = client.pubsub()
listener.subscribe("news")
report("subscribed")
for message in listener.listen():
    if message["type"] == "message":
        report("message", message["data"])
        break

client.flushall()
report("flushall", client.dbsize(**masters))
