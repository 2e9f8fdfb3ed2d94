"""Tests RedisVL against Larder.

Usage: redisvl_suite.py standalone|cluster HOST:PORT [unittest arguments]
"""

import asyncio
import sys
import unittest
import zlib
from datetime import datetime, timezone

import redis
from redis.commands.search.field import TagField
from redisvl.exceptions import RedisSearchError
from redisvl.extensions.cache.embeddings import EmbeddingsCache
from redisvl.extensions.cache.llm import SemanticCache
from redisvl.extensions.message_history import MessageHistory, SemanticMessageHistory
from redisvl.extensions.router import Route, RoutingConfig, SemanticRouter
from redisvl.index import AsyncSearchIndex, SearchIndex
from redisvl.query import (
    AggregateHybridQuery,
    CountQuery,
    FilterQuery,
    HybridQuery,
    MultiVectorQuery,
    TextQuery,
    Vector,
    VectorQuery,
    VectorRangeQuery,
)
from redisvl.query.filter import Geo, GeoRadius, Num, Tag, Text, Timestamp
from redisvl.redis.utils import array_to_buffer
from redisvl.utils.vectorize import CustomVectorizer

CLUSTER = sys.argv[1] == "cluster"
URL = "redis://" + sys.argv[2]
client = (redis.RedisCluster if CLUSTER else redis.Redis).from_url(URL)
if CLUSTER:
    # redis-py 7.1 has no routing policy for these commands.
    client.command_flags["FT._LIST"] = client.command_flags["FT.HYBRID"] = client.DEFAULT_NODE


def embed(text, **_):
    """Counts the words of a text in 64 buckets."""
    vector = [0.0] * 64
    for word in text.lower().split():
        vector[zlib.crc32(word.encode()) % 64] += 1
    return vector


vectorizer = CustomVectorizer(embed)


def column(rows, name):
    return [row[name] for row in rows]


class ExtensionsTest(unittest.TestCase):
    def cache(self, **options):
        return SemanticCache(
            "answers",
            vectorizer=vectorizer,
            distance_threshold=0.2,
            filterable_fields=[{"name": "user", "type": "tag"}, {"name": "level", "type": "numeric"}],
            **options,
        )

    def test_semantic_cache(self):
        cache = self.cache(redis_client=client, ttl=3600)
        self.addCleanup(cache.delete)
        key = cache.store("what is the capital of france", "Paris", metadata={"n": 1}, filters={"user": "a-1@x.org", "level": 1})
        cache.store("how tall is mount everest", "8849 m", filters={"user": "b", "level": 2})
        self.assertGreater(client.ttl(key), 0)

        question = "so what is the capital of france"
        (hit,) = cache.check(question)
        self.assertEqual((hit["response"], hit["metadata"], hit["key"]), ("Paris", {"n": 1}, key))
        self.assertAlmostEqual(hit["vector_distance"], 1 - (6 / 7) ** 0.5, delta=0.02)
        self.assertEqual(cache.check("who wrote hamlet"), [])
        self.assertEqual(len(cache.check(question, filter_expression=(Tag("user") == "a-1@x.org") & (Num("level") < 2))), 1)
        self.assertEqual(cache.check(question, filter_expression=Tag("user") == "b"), [])

        # A second instance compares its schema with FT.INFO.
        self.cache(redis_client=client).update(key, response="Paris, France")
        self.assertEqual(column(cache.check(question), "response"), ["Paris, France"])
        client.pexpireat(key, 1)
        self.assertEqual(cache.check(question), [])

    @unittest.skipIf(CLUSTER, "RedisVL derives its asynchronous client from the URL of a single server")
    def test_semantic_cache_async(self):
        async def run():
            cache = self.cache(redis_url=URL)
            key = await cache.astore("what is the capital of france", "Paris")
            self.assertEqual(column(await cache.acheck("so what is the capital of france"), "response"), ["Paris"])
            await cache.adrop(keys=[key])
            self.assertEqual(await cache.acheck("what is the capital of france"), [])
            await cache.aclear()
            await cache.adelete()
            await cache.adisconnect()

        asyncio.run(run())

    def test_embeddings_cache(self):
        cache = EmbeddingsCache(redis_client=client, ttl=3600)
        cache.mset([{"content": text, "model_name": "m", "embedding": embed(text)} for text in ("x", "y")])
        self.assertEqual(cache.get("x", "m")["embedding"], embed("x"))
        self.assertEqual(cache.mexists(["x", "z"], "m"), [True, False])
        cache.mdrop(["x", "y"], "m")
        self.assertIsNone(cache.get("y", "m"))

    def test_message_history(self):
        history = MessageHistory("chat", session_tag="s-1", redis_client=client)
        self.addCleanup(history.delete)
        for i in range(4):
            history.add_message({"role": "assistant" if i % 2 else "user", "content": f"m{i}"})
        history.add_message({"role": "user", "content": "other"}, session_tag="s-2")
        self.assertEqual(history.get_recent(top_k=2, as_text=True), ["m2", "m3"])
        self.assertEqual(history.get_recent(role="user", as_text=True), ["m0", "m2"])
        history.drop()
        self.assertEqual(column(history.messages, "content"), ["m0", "m1", "m2"])
        history.clear()
        self.assertEqual(history.count(), 0)

    def test_semantic_message_history(self):
        history = SemanticMessageHistory("memory", session_tag="s-1", vectorizer=vectorizer, distance_threshold=0.5, redis_client=client)
        self.addCleanup(history.delete)
        history.add_message({"role": "user", "content": "my cat is called tom"})
        history.add_message({"role": "user", "content": "we live in oslo"})
        history.add_message({"role": "user", "content": "my cat is called kit"}, session_tag="s-2")
        self.assertEqual(history.get_relevant("what is my cat called", session_tag="s-1", as_text=True), ["my cat is called tom"])
        self.assertEqual(history.get_recent(top_k=1, as_text=True), ["we live in oslo"])

    def test_router(self):
        routes = [
            Route(name="weather", references=["will it rain today", "how cold is it"], distance_threshold=0.5),
            Route(name="food", references=["where can we eat today"], distance_threshold=0.9),
        ]
        router = SemanticRouter("topics", routes, vectorizer, RoutingConfig(aggregation_method="min"), redis_client=client)
        self.addCleanup(router.delete)
        self.assertEqual(router("will it rain").name, "weather")
        self.assertIsNone(router("zebra").name)
        self.assertEqual([m.name for m in router.route_many("will it rain today", max_k=2)], ["weather", "food"])
        router.add_route_references("food", ["pizza or pasta"])
        self.assertEqual(router("pizza or pasta").name, "food")
        router.remove_route("food")
        self.assertIsNone(router("pizza or pasta").name)


PEOPLE = [
    dict(name="ann", job="software engineer", age=30, team="red", seen=1700000000, home="13.40,52.52", v=[1, 0, 0], note="x"),
    dict(name="bob", job="doctor", age=45, team="dark blue", seen=1710000000, home="2.35,48.86", v=[2, 1, 0], note=""),
    dict(name="cy", job="engineering manager", age=52, team="red", seen=1720000000, home="13.06,52.40", v=[0, 1, 0]),
    dict(name="di", job="dentist", age=18, team="a.b-c", seen=1730000000, home="-0.13,51.51", v=[0, 1, 3]),
]


class HashIndexTest(unittest.TestCase):
    storage = "hash"

    def schema(self, datatype="float32", algorithm="flat", metric="cosine"):
        vector = {"dims": 3, "datatype": datatype, "algorithm": algorithm, "distance_metric": metric}
        return {
            "index": {"name": "people", "prefix": "person", "storage_type": self.storage},
            "fields": [
                {"name": "name", "type": "tag", "attrs": {"sortable": True}},
                {"name": "team", "type": "tag"},
                {"name": "note", "type": "tag", "attrs": {"index_missing": True, "index_empty": True}},
                {"name": "job", "type": "text"},
                {"name": "age", "type": "numeric", "attrs": {"sortable": True}},
                {"name": "seen", "type": "numeric"},
                {"name": "home", "type": "geo"},
                {"name": "v", "type": "vector", "attrs": vector},
            ],
        }

    def documents(self, datatype="float32"):
        if self.storage == "json":
            return PEOPLE
        return [{**person, "v": array_to_buffer(person["v"], datatype)} for person in PEOPLE]

    def create(self, datatype="float32", **options):
        index = SearchIndex.from_dict(self.schema(datatype, **options), redis_client=client)
        index.create(overwrite=True, drop=True)
        index.load(self.documents(datatype), id_field="name")
        return index

    def setUp(self):
        self.index = self.create()
        self.addCleanup(self.index.delete)

    def names(self, query):
        return " ".join(column(self.index.query(query), "name"))

    def test_filters(self):
        spring = datetime(2024, 4, 1, tzinfo=timezone.utc)
        for condition, want in [
            (Tag("team") == "red", "ann cy"),
            (Tag("team") != "red", "bob di"),
            (Tag("team") == ["dark blue", "a.b-c"], "bob di"),
            (Tag("team") % "da*", "bob"),
            (Num("age") == 45, "bob"),
            (Num("age") != 45, "ann cy di"),
            (Num("age") > 45, "cy"),
            (Num("age").between(18, 45, inclusive="right"), "ann bob"),
            (Timestamp("seen") < spring, "ann bob"),
            (Text("job") == "software engineer", "ann"),
            (Text("job") != "doctor", "ann cy di"),
            (Text("job") % "engineers", "ann cy"),
            (Text("job") % "den*|*tor", "bob di"),
            (Text("job") % "%%dokter%%", "bob"),
            (Geo("home") == GeoRadius(13.40, 52.52, 50, "km"), "ann cy"),
            (Geo("home") != GeoRadius(13.40, 52.52, 1, "km"), "bob cy di"),
            (Tag("note").is_missing(), "cy di"),
            ('@note:{""}', "bob"),
            (((Tag("team") == "red") & (Num("age") < 40)) | (Text("job") % "dentist"), "ann di"),
        ]:
            with self.subTest(str(condition)):
                self.assertEqual(self.names(FilterQuery(condition, ["name"], sort_by="name")), want)
                self.assertEqual(self.index.query(CountQuery(condition)), len(want.split()))
                nearest = self.names(VectorQuery([1, 0, 0], "v", ["name"], condition))
                self.assertEqual(sorted(nearest.split()), want.split())

    def test_vector_queries(self):
        for policy in ({}, {"hybrid_policy": "ADHOC_BF"}, {"hybrid_policy": "BATCHES", "batch_size": 2}):
            self.assertEqual(self.names(VectorQuery([1, 0.1, 0], "v", ["name"], Num("age") > 0, num_results=3, **policy)), "ann bob cy")
        self.assertEqual(self.names(VectorQuery([1, 0, 0], "v", ["name"], num_results=2, sort_by=("age", "DESC"))), "bob ann")
        self.assertEqual(self.names(VectorRangeQuery([1, 0, 0], "v", ["name"], distance_threshold=0.2)), "ann bob")
        self.assertEqual(self.names(VectorRangeQuery([1, 0, 0], "v", ["name"], Tag("team") == "red", epsilon=0.1)), "ann")

    def test_vector_types(self):
        kinds = [("flat", "cosine", 0), ("hnsw", "l2", 1), ("hnsw", "ip", -4)]
        for i, datatype in enumerate(["float16", "bfloat16", "float32", "float64", "int8", "uint8"]):
            algorithm, metric, distance = kinds[i % 3]
            with self.subTest(datatype):
                index = self.create(datatype, algorithm=algorithm, metric=metric)
                vector = [2, 1, 1] if metric == "l2" else [2, 1, 0]
                (hit,) = index.query(VectorQuery(vector, "v", ["name"], dtype=datatype, num_results=1))
                self.assertEqual(hit["name"], "bob")
                self.assertAlmostEqual(float(hit["vector_distance"]), distance, places=5)

    def test_text_queries(self):
        rows = self.index.query(TextQuery("doctor dentist", "job", return_fields=["name"], stopwords=None, text_weights={"dentist": 9}))
        self.assertEqual(column(rows, "name"), ["di", "bob"])
        self.assertGreater(rows[0]["score"], rows[1]["score"])
        query = TextQuery("engineer", {"job": 2.0}, "TFIDF", Num("age") > 40, ["name"], stopwords=None)
        self.assertEqual(self.names(query), "cy")

    def test_aggregations(self):
        rows = self.index.query(AggregateHybridQuery("doctor", "job", [1, 0, 0], "v", num_results=2, return_fields=["name"], stopwords=None))
        self.assertEqual(column(rows, "name"), ["bob", "ann"])
        for row in rows:
            self.assertAlmostEqual(float(row["hybrid_score"]), 0.3 * float(row["text_score"]) + 0.7 * float(row["vector_similarity"]))
        vectors = [Vector(vector=[1, 0, 0], field_name="v", weight=0.6), Vector(vector=[0, 1, 0], field_name="v", weight=0.4)]
        self.assertEqual(self.names(MultiVectorQuery(vectors, ["name"], num_results=2)), "bob ann")

    def test_hybrid(self):
        arguments = ("doctor", "job", [1, 0, 0], "v")
        self.assertEqual(self.names(HybridQuery(*arguments, num_results=1, return_fields=["name"], stopwords=None)), "bob")
        query = HybridQuery(
            *arguments,
            vector_search_method="KNN",
            filter_expression=Num("age") < 50,
            combination_method="LINEAR",
            yield_text_score_as="text",
            yield_vsim_score_as="similarity",
            yield_combined_score_as="score",
            return_fields=["name"],
            stopwords=None,
        )
        rows = self.index.query(query)
        self.assertEqual(column(rows, "name"), ["bob", "ann", "di"])
        for row in rows:
            self.assertAlmostEqual(float(row["score"]), 0.3 * float(row["text"]) + 0.7 * float(row["similarity"]))

    def test_alter_and_alias(self):
        search = client.ft("people")
        search.alter_schema_add([TagField("$.job" if self.storage == "json" else "job", as_name="role")])
        search.aliasadd("staff")
        schema = self.schema()
        schema["index"]["name"] = "staff"
        staff = SearchIndex.from_dict(schema, redis_client=client)
        self.assertEqual(column(staff.query(FilterQuery(Tag("role") == "dentist", ["name"])), "name"), ["di"])
        self.assertIn("role", staff.info()["attributes"][-1])

    def test_pages_and_batches(self):
        pages = self.index.paginate(FilterQuery(return_fields=["name"], sort_by="age"), page_size=3)
        self.assertEqual([column(page, "name") for page in pages], [["di", "ann", "bob"], ["cy"]])
        self.assertEqual([r.total for r in self.index.batch_search(["@team:{red}", "doctor", "nothing"], batch_size=2)], [2, 1, 0])
        batches = self.index.batch_query([VectorQuery(v, "v", ["name"], num_results=1) for v in ([1, 0, 0], [0, 0, 1])])
        self.assertEqual([column(rows, "name") for rows in batches], [["ann"], ["di"]])

    def test_management(self):
        self.assertIn("people", self.index.listall())
        self.assertEqual(self.index.info()["num_docs"], 4)
        existing = SearchIndex.from_existing("people", redis_client=client)
        self.assertEqual(existing.schema.field_names, self.index.schema.field_names)
        self.assertEqual(existing.schema.fields["v"], self.index.schema.fields["v"])
        self.assertEqual(self.index.query(FilterQuery(Tag("name") == "bob"))[0]["job"], "doctor")

        self.index.drop_documents("ann")
        self.index.delete(drop=False)
        with self.assertRaisesRegex(RedisSearchError, "no such index"):
            self.index.query(CountQuery())
        self.index.create()
        self.assertEqual(self.index.query(CountQuery()), 3)
        self.assertEqual(self.index.clear(), 3)
        self.assertFalse(self.index.fetch("bob"))

    def test_async(self):
        if CLUSTER and self.storage == "json":
            self.skipTest("redis-py 7.1 cannot send JSON commands in an asynchronous cluster pipeline")

        async def run():
            connection = (redis.asyncio.RedisCluster if CLUSTER else redis.asyncio.Redis).from_url(URL)
            index = await AsyncSearchIndex.from_existing("people", redis_client=connection)
            await index.create(overwrite=True, drop=True)
            await index.load(self.documents()[:3], id_field="name")
            self.assertEqual(column(await index.query(VectorQuery([0, 0.5, 1], "v", ["name"], num_results=1)), "name"), ["cy"])
            self.assertEqual([len(page) async for page in index.paginate(FilterQuery(sort_by="age"), page_size=2)], [2, 1])
            self.assertEqual(await index.clear(), 3)
            await connection.aclose()

        asyncio.run(run())


class JSONIndexTest(HashIndexTest):
    storage = "json"


unittest.main(argv=sys.argv[:1] + sys.argv[3:])
