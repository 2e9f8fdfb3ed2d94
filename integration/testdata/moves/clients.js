// A Node.js application for TestClusterClientsSurviveMoves, whose comment describes the requests on its input.
// The arguments are the name of a library's module, the application's name, and the addresses of the nodes.
"use strict";
const { setTimeout: sleep } = require("node:timers/promises");

const [library, name, ...addresses] = process.argv.slice(2);
const nodes = addresses.map((address) => {
  const [host, port] = address.split(":");
  return { host, port: Number(port) };
});
const counters = Array.from({ length: 12 }, (_, i) => `${name}:${i}`);
const channels = Array.from({ length: 12 }, (_, i) => `channel:${i}`);
const state = { rounds: 0, errors: {}, messages: {} };
const noteMessage = (text) => (state.messages[text] = (state.messages[text] ?? 0) + 1);
const noteError = (e) => (state.errors[e.message] = (state.errors[e.message] ?? 0) + 1);
const ignoreErrors = (emitter) => emitter.on("error", () => {}); // those of connections; commands report their own

async function ioredis() {
  const { Cluster } = require(library);
  const client = ignoreErrors(new Cluster(nodes, { enableAutoPipelining: true, slotsRefreshTimeout: 10000 }));
  const scanner = ignoreErrors(new Cluster(nodes, { slotsRefreshTimeout: 10000 }));
  // The subscriber sends no commands that would correct its map.
  const subscriber = ignoreErrors(new Cluster(nodes, { shardedSubscribers: true, slotsRefreshTimeout: 10000 }));
  subscriber.on("smessage", (_, text) => noteMessage(text));
  await new Promise((resolve) => subscriber.once("ready", resolve));
  for (const channel of channels) await subscriber.ssubscribe(channel);
  return {
    round: () => counters.map((key) => client.incr(key)),
    async scan() {
      await new Promise((resolve) => scanner.refreshSlotsCache(resolve));
      const keys = [];
      for (const master of scanner.nodes("master")) {
        for await (const some of master.scanStream({ match: "item:*", count: 100 })) keys.push(...some);
      }
      return keys;
    },
  };
}

async function nodeRedis() {
  const { createCluster } = require(library);
  const connect = () => ignoreErrors(createCluster({ rootNodes: nodes.map((socket) => ({ socket })) })).connect();
  const [client, subscriber] = await Promise.all([connect(), connect()]);
  for (const channel of channels) await subscriber.sSubscribe(channel, noteMessage);
  return {
    round: () => counters.map((key) => client.incr(key)),
    async scan() {
      const keys = [];
      for (const master of client.masters) {
        const node = await client.nodeClient(master);
        for await (const some of node.scanIterator({ MATCH: "item:*", COUNT: 100 })) keys.push(...some);
      }
      return keys;
    },
  };
}

// A round of BullMQ adds a job, and waits until a worker has processed it.
async function bullMQ() {
  const { Queue, Worker } = require(library);
  const { Cluster } = require("ioredis");
  const options = { connection: ignoreErrors(new Cluster(nodes, { slotsRefreshTimeout: 10000 })), prefix: "{bull}" };
  const queue = ignoreErrors(new Queue(name, options));
  const waiting = new Map();
  ignoreErrors(new Worker(name, async (job) => waiting.get(job.data.id)?.(), { ...options, runRetryDelay: 200 }));
  let id = 0;
  const runJob = async () => {
    waiting.clear();
    const processed = new Promise((resolve) => waiting.set(++id, resolve));
    await queue.add("job", { id }, { removeOnComplete: true });
    await processed;
  };
  return { round: () => [runJob()] };
}

async function work(application) {
  for (; ; await sleep(100)) {
    const failures = (await Promise.allSettled(application.round())).filter((result) => result.status === "rejected");
    failures.forEach((result) => noteError(result.reason));
    state.rounds = failures.length ? 0 : state.rounds + 1;
  }
}

async function main() {
  const application = await ({ redis: nodeRedis, bullmq: bullMQ }[library] ?? ioredis)();
  work(application);
  for await (const line of require("node:readline").createInterface({ input: process.stdin })) {
    const [request] = JSON.parse(line);
    try {
      const value = request === "scan" ? await application.scan() : state;
      console.log(JSON.stringify({ Value: JSON.stringify(value) }));
    } catch (e) {
      console.log(JSON.stringify({ Error: e.message }));
    }
    if (request === "reset") Object.assign(state, { rounds: 0, errors: {}, messages: {} });
  }
  process.exit(0);
}

main();
