// Checks that every kind of ioredis subscription keeps receiving messages after the leader is killed.
"use strict";
const { failover, retry, redis, run, until } = require("./program.js");

run(async () => {
  const publisher = redis();
  const shards = ["a", "b", "c"]; // one channel per shard
  const received = {}; // the last message of each subscription
  const subscribe = async (command, channel) => {
    const subscriber = redis({ shardedSubscribers: true });
    const record = (text) => (received[`${command} ${channel}`] = Number(text));
    record(-1);
    subscriber.on("message", (channel, text) => record(text));
    subscriber.on("pmessage", (pattern, channel, text) => record(text));
    subscriber.on("smessage", (channel, text) => record(text));
    await subscriber[command](channel);
  };
  await subscribe("subscribe", "news");
  await subscribe("psubscribe", "n?ws");
  for (const channel of shards) await subscribe("ssubscribe", channel);

  // Messages may be lost during a failover, so keep publishing.
  let published = 0;
  const awaitDelivery = () => {
    const first = published;
    return until(async () => {
      published++;
      await retry(() => publisher.publish("news", published));
      for (const channel of shards) await retry(() => publisher.spublish(channel, published));
      return Object.values(received).every((last) => last > first);
    });
  };
  await awaitDelivery();
  await failover();
  await awaitDelivery();
  console.log("done:", published);
});
