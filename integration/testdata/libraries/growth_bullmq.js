// Runs BullMQ jobs in database 1 until its input ends: growth_bullmq.js ADDRESS...
// It prints a line for each round, and fails on any error, on a lost connection, or unless each job runs exactly once.
"use strict";
const assert = require("node:assert/strict");
const { Queue, QueueEvents, Worker } = require("bullmq");
const Redis = require("ioredis");

function fail(error) {
  console.error(error);
  process.exit(1);
}

function connect(address) {
  const [host, port] = address.split(":");
  const retryStrategy = () => fail(new Error(`a connection to ${address} was lost`));
  return { connection: new Redis({ host, port, db: 1, maxRetriesPerRequest: null, retryStrategy }).on("error", fail) };
}

async function main(addresses) {
  const runs = new Map();
  async function work(job) {
    runs.set(job.id, (runs.get(job.id) ?? 0) + 1);
    return job.data.n * 2;
  }
  const queue = new Queue("work", connect(addresses[0])).on("error", fail);
  const events = new QueueEvents("work", connect(addresses[1])).on("error", fail);
  for (const address of addresses) {
    new Worker("work", work, { ...connect(address), concurrency: 2 }).on("error", fail).on("failed", (_, error) => fail(error));
  }
  await events.waitUntilReady();

  let running = true;
  process.stdin.on("end", () => (running = false)).resume();
  let added = 0;
  while (running) {
    const round = [0, 0, 0, 0, 20].map((delay) => ({ name: "double", data: { n: added++ }, opts: { delay } }));
    const jobs = await queue.addBulk(round);
    await Promise.all(jobs.map(async (job) => assert.equal(await job.waitUntilFinished(events, 50_000), job.data.n * 2)));
    console.log("round");
  }
  assert.equal(await queue.getJobCountByTypes("completed"), added);
  assert.equal(runs.size, added);
  assert.deepEqual([...runs].filter(([, count]) => count !== 1), []);
  console.log(`${added} jobs`);
}

main(process.argv.slice(2)).then(() => process.exit(0), fail);
