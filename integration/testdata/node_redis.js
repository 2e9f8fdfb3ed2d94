// Checks writes, reads, blocking commands and subscriptions of node-redis, before and after the leader is killed.
"use strict";
const assert = require("node:assert/strict");
const { createCluster, createSentinel } = require("redis");
const { failover, kind, nodes, retry, run, logErrors, until } = require("./program.js");

async function client() {
  const socket = { connectTimeout: 1000 };
  const created = logErrors(
    kind === "cluster"
      ? createCluster({ rootNodes: nodes.map((node) => ({ socket: node })), defaults: { socket } })
      : createSentinel({ name: "mymaster", sentinelRootNodes: nodes, nodeClientOptions: { socket } }),
  );
  return created.connect();
}

run(async () => {
  const [writer, reader] = await Promise.all([client(), client()]);
  const received = { channel: -1, pattern: -1 };
  await reader.subscribe("news", (text) => (received.channel = Number(text)));
  await reader.pSubscribe("n?ws", (text) => (received.pattern = Number(text)));

  let published = 0;
  const check = async (when) => {
    const keys = Array.from({ length: 50 }, (_, i) => `key ${i}`); // covers all shards
    await Promise.all(keys.map((key) => retry(() => writer.set(key, `${key} ${when}`))));
    for (const key of keys) assert.equal(await retry(() => reader.get(key)), `${key} ${when}`);

    const change = () => writer.multi().set("{n}umber", 1).incr("{n}umber").get("{n}umber").exec();
    assert.deepEqual(await retry(change), ["OK", 2, "2"]);

    await writer.del("queue");
    const [got] = await Promise.all([reader.blPop("queue", 10), writer.rPush("queue", when)]);
    assert.deepEqual(got, { key: "queue", element: when });

    // Messages may be lost during a failover, so keep publishing.
    const first = published;
    await until(async () => {
      published++;
      await retry(() => writer.publish("news", String(published)));
      return received.channel > first && received.pattern > first;
    });
  };
  await retry(() => check("at first"));
  await failover();
  await retry(() => check("afterwards"));
  console.log("done:", published);
});
