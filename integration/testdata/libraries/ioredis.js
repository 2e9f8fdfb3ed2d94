// Runs the steps of TestClientLibraries with ioredis.
"use strict";
const { Cluster, Redis } = require("ioredis");

const [topology, pipeline, ...addresses] = process.argv.slice(2);
const nodes = addresses.map((address) => {
  const [host, port] = address.split(":");
  return { host, port: Number(port) };
});
const keys = Array.from({ length: 300 }, (_, i) => `key ${i}`);

const connect = (role) => {
  if (topology === "cluster") return new Cluster(nodes, { scaleReads: role });
  if (topology === "sentinel") return new Redis({ sentinels: nodes, name: "mymaster", role });
  return new Redis(nodes[0]);
};
const sum = (list) => list.reduce((a, b) => a + b, 0);

async function main() {
  const client = connect("master");
  await client.get(keys[0]); // discovers the cluster's nodes
  const masters = () => (topology === "cluster" ? client.nodes("master") : [client]);
  const size = async () => sum(await Promise.all(masters().map((node) => node.dbsize())));

  let found = 0;
  for (const node of masters()) for await (const page of node.scanStream({ count: 50 })) found += page.length;
  console.log("scan", found);
  console.log("dbsize", await size());

  // In a cluster, all keys of a pipeline must be on one node.
  const count = Number(pipeline);
  const batch = client.pipeline();
  for (let i = 0; i < count; i++) batch.get(topology === "cluster" ? keys[0] : keys[i % keys.length]);
  console.log("pipeline", (await batch.exec()).filter(([, value]) => value === "v").length);

  const replicas = connect("slave");
  do {
    const values = await Promise.all(keys.map((key) => replicas.get(key)));
    found = values.filter((value) => value === "v").length;
  } while (found < keys.length);
  console.log("replicas", found);

  const listener = connect("master");
  const message = new Promise((resolve) => listener.on("message", (_, text) => resolve(text)));
  await listener.subscribe("news");
  console.log("subscribed");
  console.log("message", await message);

  await Promise.all(masters().map((node) => node.flushall()));
  console.log("flushall", await size());
}

main().then(
  () => process.exit(0),
  (e) => {
    console.error(e);
    process.exit(1);
  },
);
