// Runs BullMQ while the leader is killed. Every added job must complete and have its result.
"use strict";
const assert = require("node:assert/strict");
const { FlowProducer, Queue, QueueEvents, Worker } = require("bullmq");
const { failover, retry, redis, run, logErrors, until } = require("./program.js");

// Non-blocking commands share one connection. The hash tag puts the keys of all queues into one slot.
const common = { connection: redis(), prefix: "{bull}" };
// A job that stalls in the failover is soon delivered again.
const workerOptions = { ...common, concurrency: 5, lockDuration: 5000, stalledInterval: 1000, maxStalledCount: 1000, runRetryDelay: 200 };
const retryOptions = { attempts: 100, backoff: { type: "exponential", delay: 10, jitter: 0.5 } };

const attempts = new Map(); // by job ID
const early = [];

// work processes a job.
async function work(job) {
  attempts.set(job.id, (attempts.get(job.id) ?? 0) + 1);
  if (job.name === "delayed" && Date.now() < job.timestamp + job.data.delay) early.push(job.id);
  if (job.name === "flaky" && attempts.get(job.id) < 3) throw new Error("temporary failure");
  if (job.name === "sum") return Object.values(await job.getChildrenValues()).reduce((a, b) => a + b, 0);
  return job.data.n * 2;
}

// add adds a job of each kind. Their IDs prevent duplicates.
async function add(queue, n) {
  const delay = 100 + (n % 7) * 50;
  const kinds = { plain: {}, delayed: { delay }, flaky: {} };
  for (const [name, options] of Object.entries(kinds)) {
    await retry(() => queue.add(name, { n, delay }, { ...retryOptions, ...options, jobId: `${name}-${n}` }));
  }
}

// checkRateLimit checks that at most ten jobs start in half a second.
async function checkRateLimit() {
  const queue = logErrors(new Queue("limited", common));
  const dequeued = []; // when each job was dequeued, according to BullMQ
  const started = []; // when its processing began
  await queue.addBulk(Array.from({ length: 21 }, (_, n) => ({ name: "plain", data: { n } })));
  const limiter = { max: 10, duration: 500 };
  const work = async (job) => {
    dequeued.push(job.processedOn);
    started.push(Date.now());
  };
  const worker = logErrors(new Worker("limited", work, { ...workerOptions, limiter }));
  await until(() => started.length >= 21);
  dequeued.sort((a, b) => a - b);
  started.sort((a, b) => a - b);
  for (const i of [0, 10]) {
    const took = started[i + 10] - dequeued[i];
    assert.ok(took >= limiter.duration, `eleven jobs began within ${took} ms`);
  }
  await worker.close();
}

// checkFlow runs a job that waits for its children and adds their results.
async function checkFlow() {
  const flow = logErrors(new FlowProducer(common));
  const children = [1, 2, 3].map((n) => ({ name: "plain", queueName: "work", data: { n }, opts: retryOptions }));
  const { job } = await flow.add({ name: "sum", queueName: "work", data: {}, children, opts: retryOptions });
  // Read from the start of the stream: with "$", the job could finish between waitUntilFinished's check and the first read.
  const events = logErrors(new QueueEvents("work", { ...common, lastEventId: "0" }));
  assert.equal(await job.waitUntilFinished(events), 12);
}

run(async () => {
  const queue = logErrors(new Queue("work", common));
  const workers = [1, 2].map(() => logErrors(new Worker("work", work, workerOptions)));

  let added = 0;
  let adding = true;
  const producers = [1, 2, 3].map(async () => {
    while (adding) await add(queue, added++);
  });
  await until(() => attempts.size >= 100);
  await failover();
  const before = attempts.size;
  await until(() => attempts.size >= before + 100);
  adding = false;
  await Promise.all(producers);
  console.log("all jobs are added");

  await until(async () => (await queue.getJobCountByTypes("completed")) === 3 * added);
  for (const job of await queue.getJobs("completed")) {
    assert.equal(job.returnvalue, job.data.n * 2, job.id);
    assert.ok(attempts.get(job.id) >= (job.name === "flaky" ? 3 : 1), job.id);
  }
  assert.deepEqual(early, [], "delayed jobs ran too early");
  console.log("all jobs are completed");
  await checkFlow();
  await checkRateLimit();
  await Promise.all(workers.map((worker) => worker.close()));
  console.log("done:", added);
});
