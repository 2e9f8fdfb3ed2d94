// Logs in with node-redis, by certificate and by token: see TestNodeRedisLogsInWithoutPasswords.
"use strict";
const assert = require("node:assert");
const { once } = require("node:events");
const { readFileSync } = require("node:fs");
const { createClient } = require("redis");

const [port, tlsPort, certFile, keyFile, firstToken, secondToken] = process.argv.slice(2);

let token = firstToken;
const listeners = new Set();
const credentialsProvider = {
  type: "streaming-credentials-provider",
  subscribe: async (listener) => {
    listeners.add(listener);
    return [{ password: token }, { dispose: () => listeners.delete(listener) }];
  },
  onReAuthenticationError: (e) => assert.fail(e),
};

const connect = (options, socket) =>
  createClient({ ...options, socket: { host: "127.0.0.1", port: Number(port), connectTimeout: 60000, ...socket }, commandOptions: { timeout: undefined } })
    .on("error", () => {}) // reports each disconnection
    .connect();

async function main() {
  const cert = readFileSync(certFile);
  const certified = await connect({}, { port: Number(tlsPort), tls: true, ca: cert, cert, key: readFileSync(keyFile) });
  assert.equal(await certified.aclWhoAmI(), "ca");
  assert.equal(await certified.incr("n"), 1);

  const client = await connect({ credentialsProvider });
  assert.equal(await client.aclWhoAmI(), "jwt:web");
  const id = await client.clientId();
  const subscriber = await connect({ credentialsProvider, RESP: 2 }); // which cannot send AUTH while it is subscribed
  let deliver;
  const message = new Promise((resolve) => (deliver = resolve));
  await subscriber.subscribe("news", deliver);
  const reconnected = new Promise((resolve) => subscriber.once("ready", resolve));

  token = secondToken;
  for (const listener of listeners) listener.onNext({ password: token });
  await client.ping();
  console.log("renewed");
  await once(process.stdin, "data");

  assert.equal(await client.clientId(), id);
  assert.equal(await client.incr("n"), 2);
  await reconnected;
  await subscriber.ping();
  await client.publish("news", "after the expiry");
  assert.equal(await message, "after the expiry");
}

main().then(
  () => process.exit(0),
  (e) => {
    console.error(e);
    process.exit(1);
  },
);
