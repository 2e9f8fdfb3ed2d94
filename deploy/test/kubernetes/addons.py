"""Cluster DNS and local volumes for cluster.sh, in place of CoreDNS and a storage driver, whose images it cannot pull.

Usage: addons.py NODE-ADDRESS, in the cluster's state directory.
"""
import json
import os
import socket
import ssl
import struct
import sys
import threading
import time
import urllib.request

NODE = sys.argv[1]
DOMAIN = ".svc.cluster.local"
TTL = 5  # seconds for which answers and denials are cached, as CoreDNS does by default
services, slices = {}, {}  # by namespace and name


def api(path, body=None):
    with open("token") as token:
        headers = {"Authorization": "Bearer " + token.read().strip(), "Content-Type": "application/json"}
    request = urllib.request.Request(f"https://{NODE}:6443{path}", body and json.dumps(body).encode(), headers)
    return urllib.request.urlopen(request, context=ssl.create_default_context(cafile="api.crt"))


def watch(path, objects, on_change=lambda _: None):
    """Keeps the dict objects equal to a collection of the API."""
    while True:
        try:
            for event in map(json.loads, api(path + "?watch=1&resourceVersion=0&timeoutSeconds=86400")):
                changed = event["object"]
                key = changed["metadata"]["namespace"], changed["metadata"]["name"]
                if event["type"] == "DELETED":
                    objects.pop(key, None)
                else:
                    objects[key] = changed
                    on_change(changed)
        except Exception as error:  # the next watch starts with all objects
            print(path, error, flush=True)
            time.sleep(1)


def addresses(name):
    """Resolves SERVICE.NAMESPACE and POD.SERVICE.NAMESPACE in the cluster's domain."""
    labels = name.removesuffix(DOMAIN).split(".")
    if not name.endswith(DOMAIN) or len(labels) not in (2, 3):
        return []
    *pod, service, namespace = labels
    ip = services.get((namespace, service), {"spec": {}})["spec"].get("clusterIP")
    if ip != "None":
        return [ip] if ip and not pod else []
    own = [s for (where, _), s in list(slices.items()) if where == namespace and s["metadata"]["labels"]["kubernetes.io/service-name"] == service]
    return [e["addresses"][0] for s in own for e in s["endpoints"] or [] if e["conditions"].get("ready") and pod in ([], [e.get("hostname")])]


def serve_dns():
    """Answers queries for A records. Other types get an empty answer."""
    sock, cache = socket.socket(type=socket.SOCK_DGRAM), {}
    sock.bind((NODE, 53))
    while True:
        query, client = sock.recvfrom(1500)
        at, labels = 12, []
        while query[at]:
            labels.append(query[at + 1:at + 1 + query[at]].decode().lower())
            at += query[at] + 1
        name, wants_a = ".".join(labels), query[at + 1:at + 3] == b"\0\1"
        if name not in cache or time.time() - cache[name][0] >= TTL:
            cache[name] = time.time(), addresses(name)
        found = cache[name][1]
        records = [struct.pack(">HHHIH", 0xC00C, 1, 1, TTL, 4) + socket.inet_aton(ip) for ip in found if wants_a]
        header = struct.pack(">5H", 0x8580 if found else 0x8583, 1, len(records), 0, 0)  # NOERROR or NXDOMAIN
        sock.sendto(query[:2] + header + query[12:at + 5] + b"".join(records), client)


def provision(claim):
    """Creates a directory and a volume for a new claim."""
    meta = claim["metadata"]
    if claim["status"]["phase"] != "Pending":
        return
    path = os.path.abspath("volumes/" + meta["uid"])
    os.makedirs(path + "/lost+found", 0o700, exist_ok=True)
    volume = {"metadata": {"name": "local-" + meta["uid"]}, "spec": {
        "capacity": claim["spec"]["resources"]["requests"], "accessModes": ["ReadWriteOnce"], "storageClassName": "local", "local": {"path": path},
        "claimRef": {key: meta[key] for key in ("namespace", "name", "uid")},
        "nodeAffinity": {"required": {"nodeSelectorTerms": [{"matchExpressions": [{"key": "kubernetes.io/hostname", "operator": "Exists"}]}]}}}}
    try:
        api("/api/v1/persistentvolumes", volume)
    except urllib.error.HTTPError as error:
        if error.code != 409:  # otherwise an earlier change of the claim has created it
            raise


for args in ("/api/v1/services", services), ("/apis/discovery.k8s.io/v1/endpointslices", slices), ("/api/v1/persistentvolumeclaims", {}, provision):
    threading.Thread(target=watch, args=args, daemon=True).start()
serve_dns()
