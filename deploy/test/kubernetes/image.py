"""Builds an image without a registry, and loads it into the containerd of cluster.sh.

Usage: image.py NAME [BINARY SOURCE]

It follows the last stage of SOURCE/Dockerfile, with BINARY as /larder and Debian's static busybox as the base image.
Without BINARY, it builds the pause image.
"""
import hashlib
import json
import os
import re
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path


def run(*command):
    subprocess.run(command, check=True)


def make_base(root):
    for name in "bin", "etc", "tmp":
        (root / name).mkdir(parents=True)
    (root / "tmp").chmod(0o1777)
    shutil.copy(os.environ["KUBE_DEBIAN"] + "/bin/busybox", root / "bin")
    run("chroot", root, "/bin/busybox", "--install", "-s", "/bin")
    (root / "etc/passwd").write_text("root:x:0:0:root:/root:/bin/sh\n")
    (root / "etc/group").write_text("root:x:0:\n")
    return {"Env": ["PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"], "Cmd": ["/bin/sleep", "2147483647"]}


def apply_dockerfile(root, config, binary, source):
    stage = re.split(r"(?m)^FROM .*$", Path(source, "Dockerfile").read_text().replace("\\\n", " "))[-1]
    for instruction, rest in re.findall(r"(?m)^([A-Z]+) (.*)$", stage):
        if instruction == "COPY":
            *from_stage, path, to = rest.split()  # this machine stands in for the build stage
            os.makedirs(os.path.dirname(f"{root}{to}"), exist_ok=True)
            shutil.copy(binary if path == "/larder" else path if from_stage else Path(source, path), f"{root}{to}")
        elif instruction == "RUN":
            run("chroot", root, "/bin/sh", "-c", rest)
        elif instruction == "ENV":
            config["Env"] += rest.split()
        elif instruction in ("ENTRYPOINT", "CMD"):
            config[instruction.title()] = json.loads(rest)
        elif instruction in ("WORKDIR", "USER"):
            config[{"WORKDIR": "WorkingDir", "USER": "User"}[instruction]] = rest
        elif instruction == "VOLUME":
            config["Volumes"] = {rest: {}}
        elif instruction not in ("EXPOSE", "HEALTHCHECK"):  # Kubernetes ignores these
            sys.exit("unsupported instruction " + instruction)


def main(name, *binary_and_source):
    state = os.environ["KUBE_DIR"]
    with tempfile.TemporaryDirectory(dir=state) as directory:
        work = Path(directory)
        config = make_base(work / "root")
        if binary_and_source:
            apply_dockerfile(work / "root", config, *binary_and_source)
        run("tar", "-C", work / "root", "--numeric-owner", "-cf", work / "layer.tar", ".")
        layers = {"type": "layers", "diff_ids": ["sha256:" + hashlib.sha256((work / "layer.tar").read_bytes()).hexdigest()]}
        (work / "config.json").write_text(json.dumps({"architecture": "amd64", "os": "linux", "config": config, "rootfs": layers}))
        (work / "manifest.json").write_text(json.dumps([{"Config": "config.json", "RepoTags": [name], "Layers": ["layer.tar"]}]))
        run("tar", "-C", work, "-cf", work / "image.tar", "manifest.json", "config.json", "layer.tar")
        run("ctr", "-a", state + "/containerd.sock", "-n", "k8s.io", "images", "import", work / "image.tar")


main(*sys.argv[1:])
