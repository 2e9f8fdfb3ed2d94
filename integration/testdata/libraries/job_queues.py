"""Jobs for Celery and RQ workers, which print their argument.

Run as a program, it sends one job to the queue of each worker: job_queues.py URL TEXT QUEUE...
"""
import sys

import celery
import redis
import rq

app = celery.Celery("job_queues")


def report(text):
    print(f"finished <{text}>", file=sys.__stdout__, flush=True)


celery_report = app.task(name="report")(report)

if __name__ == "__main__":
    url, text, *queues = sys.argv[1:]
    app.conf.broker_url = url
    for queue in queues:
        celery_report.apply_async([text], queue=queue)
        rq.Queue(queue, connection=redis.Redis.from_url(url)).enqueue("job_queues.report", text)
