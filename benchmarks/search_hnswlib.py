"""Measures hnswlib on one thread for the search benchmark. See search_hnswlib.go.

The script loads the index file, or builds it from the base vectors if it is missing. Then, for each input line
"ef seconds", it runs all queries as one batch, repeats the batch until that time has passed, and prints one line of
JSON with the rate and the neighbors found.
"""

import json
import os
import sys
import time

import hnswlib
import numpy


def read_vectors(path, dim):
    return numpy.fromfile(path, dtype="<f4").reshape(-1, dim)


def build(index, base, m, ef_construction, path):
    step = 100_000
    index.init_index(max_elements=len(base), M=m, ef_construction=ef_construction)
    for start in range(0, len(base), step):
        print(f"hnswlib: {start} of {len(base)} vectors indexed", file=sys.stderr, flush=True)
        index.add_items(base[start : start + step], num_threads=1)
    # An interrupted build must not leave a partial index in the cache.
    temporary = f"{path}.{os.getpid()}.tmp"
    index.save_index(temporary)
    os.replace(temporary, path)


def measure(index, queries, k, ef, seconds):
    index.set_ef(ef)
    start, count = time.perf_counter(), 0
    while True:
        found, _ = index.knn_query(queries, k=k, num_threads=1)
        count += len(queries)
        elapsed = time.perf_counter() - start
        if elapsed >= seconds:
            return {"rate": count / elapsed, "found": found.tolist()}


def main():
    space, index_path, base_path, queries_path = sys.argv[1:5]
    dim, k, m, ef_construction = map(int, sys.argv[5:])
    index = hnswlib.Index(space=space, dim=dim)
    if os.path.exists(index_path):
        index.load_index(index_path)
    else:
        build(index, read_vectors(base_path, dim), m, ef_construction, index_path)
    queries = read_vectors(queries_path, dim)
    for line in sys.stdin:
        ef, seconds = line.split()
        print(json.dumps(measure(index, queries, k, int(ef), float(seconds))), flush=True)


main()
