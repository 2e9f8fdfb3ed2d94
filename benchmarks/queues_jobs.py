"""Jobs for Celery, RQ or Huey, as FRAMEWORK selects. See queues_apps.go. The argument "work" runs RQ's worker."""
import importlib.metadata
import itertools
import os
import sys
import time

FRAMEWORK = os.environ["FRAMEWORK"]
URL = os.environ.get("REDIS_URL", "redis://127.0.0.1")


def record(event, job):
    with open(os.environ["LEDGER"], "a") as ledger:
        ledger.write(f"{event} {job}\n")


def perform(job):
    time.sleep(0.02)
    record("ran", job)


if FRAMEWORK == "Celery":
    import celery

    app = celery.Celery("queues_jobs", broker=URL)
    enqueue = app.task(name="perform")(perform).delay
elif FRAMEWORK == "Huey":
    import huey

    app = huey.RedisHuey(url=URL)
    enqueue = app.task()(perform)
else:
    import redis
    import rq

    app = rq.Queue(connection=redis.Redis.from_url(URL))

    def enqueue(job):
        app.enqueue("queues_jobs.perform", job)


def produce():
    for number in itertools.count():
        job = f"job-{number}-end"
        try:
            enqueue(job)
            record("acked", job)
        except Exception:
            record("raised", job)
        time.sleep(0.1)


if __name__ == "__main__":
    import queues_jobs  # Huey names a task after its module, which must not be __main__

    if sys.argv[1] == "version":
        print(importlib.metadata.version(FRAMEWORK))
    elif sys.argv[1] == "produce":
        queues_jobs.produce()
    else:
        rq.Worker([app], connection=app.connection).work()
