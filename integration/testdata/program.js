// Helpers for the programs of TestNodePrograms. Their arguments are the kind of client, "cluster" or "sentinel", and
// the addresses of the nodes.
"use strict";
const { Cluster, Redis } = require("ioredis");

const [kind, ...addresses] = process.argv.slice(2);
const nodes = addresses.map((address) => {
  const [host, port] = address.split(":");
  return { host, port: Number(port) };
});
exports.kind = kind;
exports.nodes = nodes;

// redis returns an ioredis client that follows failovers, and resends unanswered commands.
exports.redis = (options) => {
  const nodeOptions = { connectTimeout: 1000, maxRetriesPerRequest: null };
  const client =
    kind === "cluster"
      ? new Cluster(nodes, { redisOptions: nodeOptions, ...options })
      : new Redis({ sentinels: nodes, name: "mymaster", ...nodeOptions, ...options });
  return logErrors(client);
};

// logErrors logs the error events of an emitter, and returns it.
const logErrors = (emitter) => emitter.on("error", (e) => console.error(e.message));
exports.logErrors = logErrors;

const lines = require("node:readline").createInterface({ input: process.stdin })[Symbol.asyncIterator]();

// failover asks the test to kill the leader, and returns when another node leads.
exports.failover = async () => {
  console.log("kill the leader");
  await lines.next();
};

const pause = () => new Promise((resolve) => setTimeout(resolve, 10));

// until polls a condition. Without timeoutMs, the test's own timeout applies.
exports.until = async (condition, timeoutMs = Infinity) => {
  for (const start = Date.now(); !(await condition()); await pause()) {
    if (Date.now() > start + timeoutMs) throw new Error(`timed out waiting for ${condition}`);
  }
};

// retry calls an idempotent operation until it succeeds.
exports.retry = async (operation) => {
  for (;;) {
    try {
      return await operation();
    } catch (e) {
      console.error("retrying after", e.message);
      await pause();
    }
  }
};

// run calls main and exits, with code 1 if it throws.
exports.run = (main) =>
  main().then(
    () => process.exit(0),
    (e) => {
      console.error(e);
      process.exit(1);
    },
  );
