// Drives node-redis for TestDocumentedClientsThroughFailovers, with the protocol of ../ioredis.js. The test inserts the manual's code.
"use strict";
const { createClient, createSentinel } = require(process.argv[2]);
console.log = console.error; // the library logs to standard output, which carries the answers

async function main() {
  // MANUAL

  const commands = {
    SET: (key, value) => client.set(key, value),
    GET: (key) => client.get(key),
    async HSCAN(key) {
      let count = 0;
      if (client.hScanIterator) {
        for await (const page of client.hScanIterator(key)) count += page.length ?? 1; // version 4 yields single fields
      } else {
        let cursor = "0";
        do {
          const page = await client.hScan(key, cursor);
          count += page.entries.length;
          cursor = page.cursor;
        } while (String(cursor) !== "0");
      }
      return String(count);
    },
  };
  for await (const line of require("readline").createInterface({ input: process.stdin })) {
    const [name, ...args] = JSON.parse(line);
    const answer = await commands[name](...args).then(
      (value) => ({ value }),
      (e) => ({ error: e.message || e.constructor.name }),
    );
    process.stdout.write(JSON.stringify(answer) + "\n");
  }
  process.exit(0);
}

main();
