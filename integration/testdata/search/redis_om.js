// Tests Redis OM against Larder. Usage: redis_om.js HOST:PORT
"use strict";
const assert = require("node:assert/strict");
const { createRequire } = require("node:module");
const { EntityId, Repository, Schema } = require("redis-om");

// Redis OM needs the version of node-redis that it depends on.
const { createClient } = createRequire(require.resolve("redis-om"))("redis");

const fields = {
  name: { type: "string", sortable: true },
  email: { type: "string" },
  bio: { type: "text", sortable: true, weight: 2 },
  age: { type: "number", sortable: true },
  active: { type: "boolean" },
  joined: { type: "date", sortable: true },
  home: { type: "point" },
  skills: { type: "string[]" },
  secret: { type: "string", indexed: false },
};

const jsonFields = {
  city: { type: "string", path: "$.address.city" },
  grades: { type: "number[]" },
};

const people = [
  ["ann", "ann@a-b.org", "Runs along the river", 30, true, "2020-01-01", 13.4, 52.52, ["go", "c++"], "Berlin", [1, 2]],
  ["bob", "bob@x.org", "Likes running and cooking", 45, false, "2021-06-01", 2.35, 48.86, ["sql"], "Paris", [5]],
  ["cy", "cy@x.org", "Paints the river bank", 52.5, true, "2022-03-01", 13.06, 52.4, ["go", "node js"], "New York", [2, 9]],
  ["di", "di@x.org", "Cooks", 18, false, "2023-09-01", -0.13, 51.51, [], "London", []],
];

const nearBerlin = (circle) => circle.origin(13.4, 52.52).radius(50).kilometers;

// Each case is a search, and the names of the people that it finds.
const cases = [
  [(s) => s, "ann bob cy di"],
  [(s) => s.where("email").equals("ann@a-b.org"), "ann"],
  [(s) => s.where("name").does.not.equal("ann"), "bob cy di"],
  [(s) => s.where("email").equals("bo*"), "bob"],
  [(s) => s.where("age").equals(52.5), "cy"],
  [(s) => s.where("age").gt(30), "bob cy"],
  [(s) => s.where("age").gte(30), "ann bob cy"],
  [(s) => s.where("age").lt(30), "di"],
  [(s) => s.where("age").lte(30), "ann di"],
  [(s) => s.where("age").is.not.between(20, 50), "cy di"],
  [(s) => s.where("active").is.true(), "ann cy"],
  [(s) => s.where("active").is.false(), "bob di"],
  [(s) => s.where("joined").on("2021-06-01"), "bob"],
  [(s) => s.where("joined").after(new Date("2021-06-01")), "cy di"],
  [(s) => s.where("joined").onOrBefore("2021-06-01"), "ann bob"],
  [(s) => s.where("skills").contains("c++"), "ann"],
  [(s) => s.where("skills").containsOneOf("sql", "node js"), "bob cy"],
  [(s) => s.where("skills").does.not.contain("go"), "bob di"],
  [(s) => s.where("bio").matches("run"), "ann bob"],
  [(s) => s.where("bio").matches("cook run"), "bob"],
  [(s) => s.where("bio").matches("pain*"), "cy"],
  [(s) => s.where("bio").matches("rivor", { fuzzyMatching: true }), "ann cy"],
  [(s) => s.where("bio").does.not.match("river"), "bob di"],
  [(s) => s.where("bio").matchesExactly("river bank"), "cy"],
  [(s) => s.where("bio").matchesExactly("bank river"), ""],
  [(s) => s.where("home").inRadius(nearBerlin), "ann cy"],
  [(s) => s.where("home").is.not.inRadius(nearBerlin), "bob di"],
  [(s) => s.where("active").is.true().and("age").lt(40).or("name").equals("di"), "ann di"],
  [(s) => s.where("bio").matches("river").and("age").gt(40), "cy"],
  [(s) => s.where("bio").matches("paint").or("name").equals("di"), "cy di"],
  [(s) => s.where("age").gt(20).and((s) => s.where("name").equals("bob").or("name").equals("di")), "bob"],
];

const jsonCases = [
  [(s) => s.where("city").equals("New York"), "cy"],
  [(s) => s.where("grades").equals(2), "ann cy"],
  [(s) => s.where("grades").gt(4), "bob cy"],
];

const names = (entities) => entities.map((entity) => entity.name).join(" ");

async function check(client, dataStructure) {
  const json = dataStructure === "JSON";
  const repository = new Repository(new Schema("person", json ? { ...fields, ...jsonFields } : fields, { dataStructure }), client);
  await repository.dropIndex(); // ignores only the error for an unknown index
  await repository.createIndex();
  for (const [name, email, bio, age, active, joined, longitude, latitude, skills, city, grades] of people) {
    const person = { name, email, bio, age, active, joined: new Date(joined), home: { longitude, latitude }, skills, secret: "s" };
    await repository.save(name, json ? { ...person, address: { city }, grades } : person);
  }

  for (const [build, want] of json ? [...cases, ...jsonCases] : cases) {
    const search = () => build(repository.search());
    const got = names(await search().sortAscending("name").return.all({ pageSize: 3 }));
    assert.equal(got, want, `${dataStructure}: ${search().query} found "${got}", want "${want}"`);
    assert.equal(await search().return.count(), want ? want.split(" ").length : 0);
  }

  assert.equal(names(await repository.search().sortDescending("age").return.page(1, 2)), "bob ann");
  assert.equal(names(await repository.search().sortBy("bio").return.all()), "di bob cy ann");
  assert.deepEqual(await repository.search().sortDescending("joined").return.allIds(), ["di", "cy", "bob", "ann"]);
  assert.equal(await repository.search().return.minKey("age"), "person:di");
  assert.equal((await repository.search().return.max("joined"))[EntityId], "di");
  assert.deepEqual(await repository.searchRaw("@age:[45 45]").return.first(), await repository.fetch("bob"));

  // node-redis 4 reads this reply by position. LangChain.js depends on it.
  const info = await client.ft.info("person:index");
  assert.deepEqual([info.numDocs, info.hashIndexingFailures, info.indexing, info.percentIndexed].map(Number), [4, 0, 0, 1]);
  assert.equal(info.cursorStats.indexCapacity, 1024);

  await repository.remove("ann");
  const changed = new Repository(new Schema("person", { name: fields.name }, { dataStructure }), client);
  await changed.createIndex(); // replaces the index
  assert.equal(names(await changed.search().sortBy("name").return.all()), "bob cy di");
  await client.flushAll();
}

async function main() {
  const client = createClient({ url: "redis://" + process.argv[2] });
  await client.connect();
  await check(client, "HASH");
  await check(client, "JSON");
  await client.quit();
}

main();
