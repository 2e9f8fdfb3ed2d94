// Fills a limited database with BullMQ jobs, and checks that a worker then completes all of them. The arguments are the
// port, and "keep" or "remove" for completed jobs.
"use strict";
const assert = require("node:assert/strict");
const { Queue, Worker } = require("bullmq");

async function main(port, completedJobs) {
  const connection = { host: "127.0.0.1", port: Number(port) };
  const queue = new Queue("full", { connection, defaultJobOptions: { removeOnComplete: completedJobs === "remove" } });
  const kinds = [{}, { priority: 1 }, { delay: 1 }];
  let added = 0;
  await assert.rejects(async () => {
    for (; added < 10000; added++) await queue.add("job", { text: "x".repeat(300) }, kinds[added % kinds.length]);
  }, /OOM/);

  // The first job outlasts its lock, which the worker must renew while the database is full.
  let started = 0;
  const work = () => (started++ === 0 ? new Promise((resolve) => setTimeout(resolve, 3000)) : "done");
  const worker = new Worker("full", work, { connection, lockDuration: 2000 });
  worker.on("error", (e) => console.error(e.message));
  await new Promise((resolve, reject) => {
    let completed = 0;
    worker.on("completed", () => ++completed === added && resolve());
    worker.on("failed", (_, e) => reject(e));
    worker.on("lockRenewalFailed", () => reject(new Error("the worker has lost the lock of a job")));
  });
  console.log(`completed ${added} jobs`);
}

main(...process.argv.slice(2)).then(
  () => process.exit(0),
  (e) => {
    console.error(e);
    process.exit(1);
  },
);
