"""The manual's Helm commands on a real API server. No pod runs there, so no claim is bound unless the test says so."""

import base64
import json
import os
import re
import shutil
import subprocess
import sys
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path
from threading import Event, Thread
from typing import Any

import pytest

import tools.image
from tests.trials import require
from tests.waiting import wait_until
from zkstore import manual
from zkstore.testing.ports import free_ports

UPGRADE = "helm upgrade zkstore tools/image/chart -f my-values.yaml --wait"
CLAIM = "pvc zkstore-backup"


def run(line: str, exit_code: int | None = 0) -> str:
    done = subprocess.run(line, shell=True, capture_output=True, text=True, check=False)
    assert exit_code in (None, done.returncode), f"{line}: {done.stderr}"
    return done.stderr if exit_code else done.stdout


def follow(output: str, exit_code: int = 0) -> str:
    """Run the commands that `zkstore init` has printed."""
    return run("\n".join(["set -e", *re.findall(r"(?m)^  (.*)", output), "exit"]), exit_code)


def get(what: str) -> Any:
    return json.loads(run(f"kubectl get {what} --ignore-not-found -o json") or "null")


def set_status(what: str, status: dict[str, object], exit_code: int | None = 0) -> None:
    run(f"kubectl patch {what} --subresource status --type merge -p '{json.dumps({'status': status})}'", exit_code)


def report_servers_ready(stopped: Event) -> None:
    while not stopped.wait(1):
        if servers := get("statefulset zkstore"):
            names = ("replicas", "readyReplicas", "currentReplicas", "updatedReplicas", "availableReplicas")
            status = dict.fromkeys(names, servers["spec"]["replicas"])
            status |= {"observedGeneration": servers["metadata"]["generation"]}
            set_status("statefulset zkstore", status, None)  # Helm may have deleted it meanwhile.


@pytest.fixture
def cluster(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    require("helm", "kubectl", "etcd", "kube-apiserver", "openssl")
    monkeypatch.chdir(tmp_path)
    for name in [name for name in os.environ if name.startswith("HELM_")]:  # They can name the developer's cluster.
        monkeypatch.delenv(name)
    monkeypatch.setenv("HOME", str(tmp_path))
    monkeypatch.setenv("KUBECONFIG", str(tmp_path / "kubeconfig"))
    monkeypatch.setenv("PATH", str(Path(sys.executable).parent), prepend=os.pathsep)
    port, *of_etcd = free_ports(3)
    etcd, peers = (f"http://127.0.0.1:{each}" for each in of_etcd)
    run("openssl genrsa -out key.pem && echo secret,tester,1,system:masters > tokens.csv")
    run(f"kubectl config set-cluster test --server=https://127.0.0.1:{port} --insecure-skip-tls-verify")
    run("kubectl config set-credentials test --token=secret")
    run("kubectl config set-context test --cluster=test --user=test && kubectl config use-context test")
    with ExitStack() as stack:
        for line in (
            f"etcd --listen-client-urls={etcd} --advertise-client-urls={etcd} --listen-peer-urls={peers}",
            f"kube-apiserver --etcd-servers={etcd} --bind-address=127.0.0.1 --advertise-address=127.0.0.1"
            f" --secure-port={port} --endpoint-reconciler-type=none --cert-dir=. --token-auth-file=tokens.csv"
            " --service-account-issuer=test --service-account-key-file=key.pem"
            " --service-account-signing-key-file=key.pem",
        ):
            stack.callback(stack.enter_context(subprocess.Popen(line.split())).kill)
        wait_until(lambda: run("kubectl get --raw /readyz", None) == "ok")
        stopped = Event()
        (controller := Thread(target=report_servers_ready, args=(stopped,))).start()
        stack.callback(controller.join)
        stack.callback(stopped.set)
        yield


@pytest.mark.long
@pytest.mark.usefixtures("cluster")
def test_backups_survive_upgrades_a_new_password_and_a_new_installation() -> None:
    shutil.copytree(Path(tools.image.__file__).with_name("chart"), "tools/image/chart", symlinks=True)
    page = manual.source("container").partition("## Run on Kubernetes")[2]
    Path("my-values.yaml").write_text(re.findall(r"image: \{.*\n", page)[0])
    for line in re.findall(r"(?m)^ *\$ (.*)", page):
        for command in line.split(" && "):
            if not command.startswith(("kubectl exec", "kubectl wait")):  # These need a pod.
                run(command)
    assert get("cronjob zkstore-backup")
    uid = get(CLAIM)["metadata"]["uid"]

    follow(run("zkstore init --rotate secret password"))
    login = base64.b64decode(get("secret zkstore-super")["data"]["super.auth"])
    assert login == Path("ensemble/private/super.auth").read_bytes()

    assert "would stop the backups" in run("helm upgrade zkstore tools/image/chart --set image.tag=next", 1)
    run(UPGRADE)
    set_status(CLAIM, {"phase": "Bound"})
    run(UPGRADE)
    assert "kind: PersistentVolumeClaim" in run("helm get manifest zkstore")
    run("helm rollback zkstore 2 --wait")
    run(UPGRADE)
    run(f"{UPGRADE} --set backup.enabled=false")
    assert not get("cronjob zkstore-backup")
    run(f"{UPGRADE} && helm uninstall zkstore && {UPGRADE} --install")
    claim = get(CLAIM)["metadata"]
    assert (claim["uid"], claim.get("deletionTimestamp")) == (uid, None)


@pytest.mark.long
@pytest.mark.usefixtures("cluster")
def test_the_printed_commands_create_and_grow_an_ensemble_and_replace_no_other() -> None:
    manifest = Path("tools/image/kubernetes.yaml")
    manifest.parent.mkdir(parents=True)
    shutil.copyfile(Path(tools.image.__file__).with_name(manifest.name), manifest)
    of_another = run("zkstore init --kubernetes default --dir another")
    follow(run("zkstore init --kubernetes default"))
    secret = get("secret zkstore")["data"]
    assert "AlreadyExists" in follow(of_another, 1) and get("secret zkstore")["data"] == secret

    steps = run("zkstore init --add zkstore-4 zkstore-5")
    manifest.write_text(manifest.read_text().replace("replicas: 3", re.findall("`(replicas: .)`", steps)[0]))
    follow(steps)
    assert get("statefulset zkstore")["spec"]["replicas"] == 5 and get("secret zkstore")["data"] != secret
