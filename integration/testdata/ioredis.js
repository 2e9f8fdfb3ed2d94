// Drives ioredis for the tests: its arguments are "cluster" or "sentinel", and addresses. Each input line is a command
// as a JSON array, and each output line is its result: {"value": …} or {"error": "…"}.
"use strict";
const { Cluster, Redis } = require("ioredis");

const [kind, ...addresses] = process.argv.slice(2);
const nodes = addresses.map((address) => {
  const [host, port] = address.split(":");
  return { host, port: Number(port) };
});
const client = kind === "cluster" ? new Cluster(nodes) : new Redis({ sentinels: nodes, name: "mymaster" });
client.on("error", () => {}); // commands report their own errors

const lines = require("readline").createInterface({ input: process.stdin });
lines.on("line", async (line) => {
  const [name, ...args] = JSON.parse(line);
  let answer;
  try {
    answer = { value: await client[name.toLowerCase()](...args) };
  } catch (e) {
    answer = { error: String(e.message) };
  }
  process.stdout.write(JSON.stringify(answer) + "\n");
});
lines.on("close", () => process.exit(0));
