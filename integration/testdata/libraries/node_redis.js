// Runs the steps of TestClientLibraries with node-redis.
"use strict";
const { createClient, createCluster, createSentinel } = require("redis");

const [topology, pipeline, ...addresses] = process.argv.slice(2);
const nodes = addresses.map((address) => {
  const [host, port] = address.split(":");
  return { host, port: Number(port) };
});
const keys = Array.from({ length: 300 }, (_, i) => `key ${i}`);

// Disable the default timeout of five seconds, which a busy machine can exceed.
const commandOptions = { timeout: undefined };
const connect = (useReplicas) => {
  let client;
  if (topology === "cluster") client = createCluster({ rootNodes: nodes.map((socket) => ({ socket })), useReplicas, commandOptions });
  else if (topology === "sentinel")
    client = createSentinel({ name: "mymaster", sentinelRootNodes: nodes, replicaPoolSize: useReplicas ? 1 : 0, commandOptions });
  else client = createClient({ socket: nodes[0], commandOptions });
  return client.on("error", (e) => console.error(e.message)).connect();
};
const sum = (list) => list.reduce((a, b) => a + b, 0);

async function main() {
  const client = await connect(false);
  // With a cluster client, the application sends keyless commands to each master. A Sentinel client has no scanIterator.
  const masters = topology === "cluster" ? await Promise.all(client.masters.map((node) => client.nodeClient(node))) : [client];
  const size = async () => sum(await Promise.all(masters.map((node) => node.dbSize())));

  let found = 0;
  for (const node of masters) {
    let cursor = "0";
    do {
      const page = await node.scan(cursor, { COUNT: 50 });
      found += page.keys.length;
      cursor = page.cursor;
    } while (cursor !== "0");
  }
  console.log("scan", found);
  console.log("dbsize", await size());

  // Commands from one tick of the event loop are pipelined.
  const replies = await Promise.all(Array.from({ length: Number(pipeline) }, (_, i) => client.get(keys[i % keys.length])));
  console.log("pipeline", replies.filter((value) => value === "v").length);

  const replicas = await connect(true);
  do {
    const values = await Promise.all(keys.map((key) => replicas.get(key)));
    found = values.filter((value) => value === "v").length;
  } while (found < keys.length);
  console.log("replicas", found);

  const listener = await connect(false);
  const message = new Promise((resolve) => listener.subscribe("news", resolve).then(() => console.log("subscribed")));
  console.log("message", await message);

  await Promise.all(masters.map((node) => node.flushAll()));
  console.log("flushall", await size());
}

main().then(
  () => process.exit(0),
  (e) => {
    console.error(e);
    process.exit(1);
  },
);
