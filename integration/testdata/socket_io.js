// Checks that two Socket.IO servers reach each other's clients across a failover, with the pub/sub and streams adapters.
"use strict";
const assert = require("node:assert/strict");
const http = require("node:http");
const { Server } = require("socket.io");
const { io: connect } = require("socket.io-client");
const channels = require("@socket.io/redis-adapter");
const streams = require("@socket.io/redis-streams-adapter");
const { failover, retry, redis, run, logErrors, until } = require("./program.js");

const timeoutMs = 10000; // after this, a message counts as lost, which is allowed while there is no leader

// Site is two servers with two clients each, of which one is in the room red and one in the room blue.
class Site {
  constructor(name, adapter) {
    this.name = name;
    this.servers = [adapter(), adapter()].map((adapter) => new Server({ adapter, transports: ["websocket"] }));
    this.clients = [];
    this.received = []; // the messages of each client
  }

  async open() {
    for (const [i, server] of this.servers.entries()) {
      server.on("connection", (socket) => {
        socket.data.room = socket.handshake.auth.room;
        socket.join(socket.data.room);
        socket.on("say", (text) => socket.broadcast.emit("news", text));
      });
      server.on("question", (answer) => answer(`server ${i}`));
      const listener = http.createServer();
      server.attach(listener);
      await new Promise((resolve) => listener.listen(0, "127.0.0.1", resolve));
      for (const room of ["red", "blue"]) {
        const client = connect(`http://127.0.0.1:${listener.address().port}`, { transports: ["websocket"], auth: { room } });
        const received = [];
        client.on("news", (text) => received.push(text));
        client.on("poll", (answer) => answer(`${i} ${room}`));
        this.clients.push(client);
        this.received.push(received);
      }
    }
  }

  // check verifies that each server reaches exactly the clients that it addresses.
  async check(when) {
    // Wait until both servers have subscribed.
    for (const server of this.servers) {
      await until(async () => {
        server.emit("news", "are you there?");
        return this.received.every((received) => received.length > 0) && (await server.of("/").adapter.serverCount()) === 2;
      });
      this.received.forEach((received) => received.splice(0));
    }

    const expected = this.clients.map(() => []);
    const sent = async (text, ...to) => {
      to.forEach((i) => expected[i].push(`${when}: ${text}`));
      const has = (received, at) => expected[at].every((text) => received.includes(text));
      await until(() => this.received.every(has), timeoutMs);
    };
    for (const [i, server] of this.servers.entries()) {
      server.emit("news", `${when}: all ${i}`);
      await sent(`all ${i}`, 0, 1, 2, 3);
      server.to("red").emit("news", `${when}: red ${i}`);
      await sent(`red ${i}`, 0, 2);
      server.except("red").emit("news", `${when}: others ${i}`);
      await sent(`others ${i}`, 1, 3);

      const sockets = await server.fetchSockets();
      assert.deepEqual(sockets.map((s) => s.data.room).sort(), ["blue", "blue", "red", "red"]);
      assert.equal((await server.in("red").fetchSockets()).length, 2);
      const answers = await server.timeout(timeoutMs).emitWithAck("poll");
      assert.deepEqual(answers.sort(), ["0 blue", "0 red", "1 blue", "1 red"]);
      assert.deepEqual(await server.serverSideEmitWithAck("question"), [`server ${1 - i}`]);
    }
    this.clients[3].emit("say", `${when}: hello`);
    await sent("hello", 0, 1, 2);
    const received = this.received.map((texts) => texts.filter((text) => text !== "are you there?"));
    assert.deepEqual(received, expected, this.name);
  }
}

run(async () => {
  const client = redis();
  const sites = [
    new Site("channels", () => channels.createAdapter(client, logErrors(client.duplicate()), { requestsTimeout: timeoutMs })),
    new Site("streams", () => streams.createAdapter(client, { channelPrefix: "streams" })),
  ];
  for (const site of sites) await site.open();
  const checkAll = (when) => Promise.all(sites.map((site) => retry(() => site.check(when))));
  await checkAll("at first");

  // During the failover, the stream may delay or duplicate messages, but loses only those whose XADD failed.
  let refused = 0;
  const { xadd } = client;
  client.xadd = (...args) =>
    xadd.apply(client, args).catch((e) => {
      refused++;
      throw e;
    });
  const [, { servers, received }] = sites;
  let sent = 0;
  const timer = setInterval(() => servers[0].emit("news", sent++), 5);
  await until(() => sent > 100);
  await failover();
  const before = sent;
  await until(() => sent > before + 100);
  clearInterval(timer);
  await until(() => received.every((texts) => new Set(texts.filter(Number.isInteger)).size + refused >= sent));

  await checkAll("afterwards");
  console.log("done:", sent);
});
