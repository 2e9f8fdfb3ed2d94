// Has BullMQ do its job while the leader is killed: each job that was added is done, and has its result.
"use strict";
const assert = require("node:assert/strict");
const { FlowProducer, Queue, QueueEvents, Worker } = require("bullmq");
const { failover, persist, redis, run, tell, until } = require("./program.js");

// All share a connection for what does not block. The hash tag has the keys of all queues in one slot.
const common = { connection: redis(), prefix: "{bull}" };
// A job whose worker lost it with the leader is soon taken again.
const patient = { ...common, concurrency: 5, lockDuration: 5000, stalledInterval: 1000, maxStalledCount: 1000, runRetryDelay: 200 };
const again = { attempts: 100, backoff: { type: "exponential", delay: 10, jitter: 0.5 } };

const attempts = new Map(); // by the name of the job
const early = [];

// work is what the workers do with a job.
async function work(job) {
  attempts.set(job.id, (attempts.get(job.id) ?? 0) + 1);
  if (job.name === "late" && Date.now() < job.timestamp + job.data.delay) early.push(job.id);
  if (job.name === "stubborn" && attempts.get(job.id) < 3) throw new Error("not yet");
  if (job.name === "sum") return Object.values(await job.getChildrenValues()).reduce((a, b) => a + b, 0);
  return job.data.n * 2;
}

// add adds a job of each kind. Their names keep them from being added twice.
async function add(queue, n) {
  const delay = 100 + (n % 7) * 50;
  const kinds = { plain: {}, late: { delay }, stubborn: {} };
  for (const [name, options] of Object.entries(kinds)) {
    await persist(() => queue.add(name, { n, delay }, { ...again, ...options, jobId: `${name}-${n}` }));
  }
}

// limited has ten jobs taken in half a second, and no more.
async function limited() {
  const queue = tell(new Queue("limited", common));
  const taken = []; // at the latest
  const begun = []; // at the earliest
  await queue.addBulk(Array.from({ length: 21 }, (_, n) => ({ name: "plain", data: { n } })));
  const limiter = { max: 10, duration: 500 };
  const work = async (job) => {
    taken.push(job.processedOn);
    begun.push(Date.now());
  };
  const worker = tell(new Worker("limited", work, { ...patient, limiter }));
  await until(() => begun.length >= 21);
  taken.sort((a, b) => a - b);
  begun.sort((a, b) => a - b);
  for (const i of [0, 10]) {
    const took = begun[i + 10] - taken[i];
    assert.ok(took >= limiter.duration, `eleven jobs began within ${took} ms`);
  }
  await worker.close();
}

// family is a job that waits for others and adds their results.
async function family() {
  const flow = tell(new FlowProducer(common));
  const children = [1, 2, 3].map((n) => ({ name: "plain", queueName: "work", data: { n }, opts: again }));
  const { job } = await flow.add({ name: "sum", queueName: "work", data: {}, children, opts: again });
  // From the stream's beginning: "$" could be read after the job's last event, though the job was unfinished when waitUntilFinished looked.
  const events = tell(new QueueEvents("work", { ...common, lastEventId: "0" }));
  assert.equal(await job.waitUntilFinished(events), 12);
}

run(async () => {
  const queue = tell(new Queue("work", common));
  const workers = [1, 2].map(() => tell(new Worker("work", work, patient)));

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
    assert.ok(attempts.get(job.id) >= (job.name === "stubborn" ? 3 : 1), job.id);
  }
  assert.deepEqual(early, [], "jobs came before their time");
  console.log("all jobs are completed");
  await family();
  await limited();
  await Promise.all(workers.map((worker) => worker.close()));
  console.log("done:", added);
});
