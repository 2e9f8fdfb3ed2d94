// Arguments: HOST PORT CONCURRENCY WARM_UP_MS MEASURED_MS WORKLOAD...
// Runs each workload on the one connection of an ioredis client with default options, and prints their results as JSON.
const Redis = require("ioredis");

const [host, port, concurrency, warmUpMs, measuredMs, ...names] = process.argv.slice(1);
const client = new Redis(Number(port), host);

const USERS = 1000;
const CHANNELS = 10;
const TTL = 900;
const body = "b".repeat(300);
const below = (n) => Math.floor(Math.random() * n);

const workloads = {
  cache() {
    const key = `page:${below(USERS)}`;
    return Math.random() < 0.05 ? client.set(key, body, "EX", TTL) : client.get(key);
  },
  async session() {
    const key = `session:${below(USERS)}`;
    await client.hgetall(key);
    await client.expire(key, TTL);
  },
  async leaderboard() {
    await client.zincrby("scores", 1, `user:${below(USERS)}`);
    await client.zrevrange("scores", 0, 9);
  },
  timeline() {
    const key = `timeline:${below(CHANNELS)}`;
    return Math.random() < 0.2 ? execute(client.multi().lpush(key, body).ltrim(key, 0, 199)) : client.lrange(key, 0, 9);
  },
  mix() {
    return [workloads.cache, workloads.session, workloads.leaderboard, workloads.timeline][below(4)]();
  },
  chat() {
    const room = `room:${below(CHANNELS)}`;
    return execute(client.multi().xadd(room, "MAXLEN", "~", 1000, "*", "body", body).publish(room, "new"));
  },
};

// execute sends a transaction or a pipeline. ioredis returns the errors of their commands instead of throwing them.
async function execute(batch) {
  for (const [error] of await batch.exec()) {
    if (error) throw error;
  }
}

function fill() {
  const batch = client.pipeline();
  for (let user = 0; user < USERS; user++) {
    batch.set(`page:${user}`, body);
    batch.hset(`session:${user}`, "user", user, "cart", body);
    batch.zadd("scores", user, `user:${user}`);
    batch.lpush(`timeline:${user % CHANNELS}`, body);
  }
  return execute(batch);
}

// measure counts the requests that end after the warm-up and before the deadline.
async function measure(request) {
  const from = performance.now() + Number(warmUpMs);
  const deadline = from + Number(measuredMs);
  const latencies = [];
  async function caller() {
    while (performance.now() < deadline) {
      const sent = performance.now();
      await request();
      const answered = performance.now();
      if (answered >= from && answered < deadline) latencies.push(answered - sent);
    }
  }
  await Promise.all(Array.from({ length: Number(concurrency) }, caller));
  latencies.sort((a, b) => a - b);
  return { rate: (latencies.length * 1000) / Number(measuredMs), p50: latencies[Math.floor(latencies.length / 2)] };
}

async function main() {
  await fill();
  await measure(workloads.mix); // Node.js compiles the client's code
  const results = {};
  for (const name of names) {
    results[name] = await measure(workloads[name]);
  }
  console.log(JSON.stringify(results));
  client.disconnect();
}

function fail(error) {
  console.error(error);
  process.exit(1);
}

client.on("error", fail);
main().catch(fail);
