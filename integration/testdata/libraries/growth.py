"""Uses Celery in database 2, or Django's cache in database 0, until its input ends: growth.py celery|django ADDRESS...

It prints a line for each round, and fails on any error or wrong result. Celery's workers import the task from here.
"""
import itertools
import select
import sys
import time

import celery

app = celery.Celery("growth")


@app.task(name="double")
def double(n):
    print(f"finished <{n}>", file=sys.__stdout__, flush=True)
    return 2 * n


def rounds():
    """Yields the numbers of rounds until the input ends."""
    for n in itertools.count():
        if select.select([sys.stdin], [], [], 0.02)[0]:
            return
        yield n
        print("round", flush=True)


def check(got, want):
    if got != want:
        sys.exit(f"got {got!r}, want {want!r}")


def run_celery(addresses):
    app.conf.update(broker_url=f"redis://{addresses[0]}/2", result_backend=f"redis://{addresses[1]}/2", task_publish_retry=False)
    jobs = 0
    for _ in rounds():
        results = {n: double.delay(n) for n in range(jobs, jobs + 3)}
        for n, result in results.items():
            check(result.get(timeout=50), 2 * n)
        jobs += len(results)
    print(jobs, "jobs")


def run_django(addresses):
    import django
    from django.conf import settings
    from django.core.cache import caches

    # Django has its own backend for Redis since version 4.
    backend = "django.core.cache.backends.redis.RedisCache" if django.VERSION[0] >= 4 else "django_redis.cache.RedisCache"
    nodes = {address: {"BACKEND": backend, "LOCATION": f"redis://{address}/0", "TIMEOUT": 3600} for address in addresses}
    settings.configure(CACHES={"default": nodes[addresses[0]], **nodes})
    stored, longest = {}, 0
    caches["default"].set("rounds", 0)
    for n in rounds():
        begun = time.monotonic()
        writer, reader = (caches[addresses[(n + i) % len(addresses)]] for i in range(2))
        pages = {f"page:{n}:{i}": f"text {n} {i}" for i in range(8)}
        writer.set_many(pages)
        check(reader.get_many(list(pages)), pages)
        deleted = list(pages)[:3]
        writer.delete_many(deleted)
        check(reader.get_many(deleted), {})
        stored.update({key: value for key, value in pages.items() if key not in deleted})
        check(reader.add(f"page:{n}:7", "other"), False)
        check(writer.touch(f"page:{n}:6", 7200), True)
        check(writer.incr("rounds"), n + 1)
        longest = max(longest, time.monotonic() - begun)
    check(caches["default"].get_many(list(stored)), stored)
    print(len(stored) + 1, f"keys; the longest round took {longest:.3f} s")


if __name__ == "__main__":
    {"celery": run_celery, "django": run_django}[sys.argv[1]](sys.argv[2:])
