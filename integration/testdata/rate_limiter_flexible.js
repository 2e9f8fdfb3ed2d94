// Tests rate-limiter-flexible against the server at the given address, and prints "done" on success.
"use strict";
const assert = require("node:assert/strict");
const Redis = require("ioredis");
const { RateLimiterRedis, RateLimiterRes } = require("rate-limiter-flexible");

const [host, port] = process.argv[2].split(":");
const clients = Array.from({ length: 5 }, () => new Redis({ host, port: Number(port) }));
const hour = 3600; // no points are restored during the test

const limiter = (options, client = clients[0]) =>
  new RateLimiterRedis({ storeClient: client, points: 20, duration: hour, ...options });

// refusal returns the result of a request that the limiter must reject.
async function refusal(request) {
  const result = await request.then(
    () => assert.fail("the request was allowed, want a rejection"),
    (reason) => reason,
  );
  if (!(result instanceof RateLimiterRes)) throw result;
  return result;
}

const within = (result, seconds) =>
  assert.ok(result.msBeforeNext > 0 && result.msBeforeNext <= seconds * 1000, `wait for ${result.msBeforeNext} ms`);

// Concurrent clients consume exactly the available points, each of them once.
async function consume() {
  const limiters = clients.map((client) => limiter({ keyPrefix: "consume" }, client));
  const requests = Array.from({ length: 60 }, (_, i) => limiters[i % limiters.length].consume("user"));
  const results = await Promise.allSettled(requests);
  const left = results.filter((r) => r.status === "fulfilled").map((r) => r.value.remainingPoints);
  assert.deepEqual(left.sort((a, b) => a - b), Array.from({ length: 20 }, (_, i) => i));
  for (const { reason } of results.filter((r) => r.status === "rejected")) {
    if (!(reason instanceof RateLimiterRes)) throw reason;
    assert.equal(reason.remainingPoints, 0);
    within(reason, hour);
  }
  assert.equal((await limiters[0].get("user")).consumedPoints, 60);
}

// A key is blocked explicitly, or when it exceeds its limit. Other keys are unaffected.
async function block() {
  const explicit = limiter({ keyPrefix: "block" });
  await explicit.consume("user");
  await explicit.block("user", 2 * hour);
  const refused = await refusal(explicit.consume("user"));
  assert.ok(refused.msBeforeNext > hour * 1000);
  within(refused, 2 * hour);
  assert.equal((await explicit.consume("other")).remainingPoints, 19);
  assert.equal(await explicit.delete("user"), true);
  assert.equal((await explicit.consume("user")).remainingPoints, 19);

  const automatic = limiter({ keyPrefix: "guard", points: 3, blockDuration: 5 * hour });
  await automatic.consume("user", 3);
  within(await automatic.get("user"), hour);
  await refusal(automatic.consume("user"));
  const blocked = await automatic.get("user");
  assert.ok(blocked.msBeforeNext > hour * 1000);
  within(blocked, 5 * hour);
}

// A penalty consumes points, and a reward restores them.
async function penalty() {
  const points = limiter({ keyPrefix: "penalty" });
  assert.equal(await points.get("user"), null);
  assert.equal((await points.penalty("user", 15)).consumedPoints, 15);
  assert.equal((await points.consume("user", 5)).remainingPoints, 0);
  await refusal(points.consume("user"));
  assert.equal((await points.reward("user", 11)).consumedPoints, 10);
  assert.equal((await points.consume("user")).remainingPoints, 9);
  await points.set("user", 20, hour);
  within(await refusal(points.consume("user")), hour);
}

async function main() {
  await consume();
  await clients[0].script("FLUSH"); // the library sends its script again
  await block();
  await penalty();
  await Promise.all(clients.map((client) => client.quit()));
  console.log("done");
}

main().catch((e) => {
  console.error(e);
  process.exit(1);
});
