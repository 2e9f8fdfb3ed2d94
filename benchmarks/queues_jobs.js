// Jobs for BullMQ. See queues_apps.go. The argument "work" runs the worker.
const { Queue, Worker } = require("bullmq");
const { appendFileSync } = require("node:fs");
const { setTimeout: sleep } = require("node:timers/promises");

const connection = { url: process.env.REDIS_URL };
const record = (event, job) => appendFileSync(process.env.LEDGER, `${event} ${job}\n`);

async function perform({ data }) {
  await sleep(20);
  record("ran", data.job);
}

async function produce() {
  const queue = new Queue("work", { connection }).on("error", console.error);
  for (let number = 0; ; number++) {
    const job = `job-${number}-end`;
    await queue.add("job", { job }).then(() => record("acked", job), () => record("raised", job));
    await sleep(100);
  }
}

switch (process.argv[2]) {
  case "version":
    console.log(require("bullmq/package.json").version);
    break;
  case "produce":
    produce();
    break;
  default:
    new Worker("work", perform, { connection, concurrency: 2 }).on("error", console.error);
}
