// Arguments: PORT fill JOBS BYTES, or PORT work CONCURRENCY. A worker runs until it is killed.
const { Queue, Worker } = require("bullmq");
const { randomBytes } = require("node:crypto");

const [port, mode, count, bytes] = process.argv.slice(1);
const connection = { host: "127.0.0.1", port: Number(port) };

async function fill() {
  const queue = new Queue("backlog", { connection });
  const job = () => ({ name: "job", data: { payload: randomBytes((bytes * 3) / 4).toString("base64") }, opts: { removeOnComplete: true } });
  for (let left = Number(count); left > 0; left -= 1000) {
    await queue.addBulk(Array.from({ length: Math.min(left, 1000) }, job));
  }
  await queue.close();
}

function fail(error) {
  console.error(error);
  process.exit(1);
}

if (mode === "fill") {
  fill().catch(fail);
} else {
  const worker = new Worker("backlog", async (job) => job.data.payload.length, { connection, concurrency: Number(count) });
  worker.on("error", fail).on("failed", (_, error) => fail(error));
}
