"""Upgrades that the chart refuses, and their ways out, for chart.py. Pods stay pending here."""

import json
from pathlib import Path

from control_plane import ControlPlane
from release import (
    INSTALL,
    TEMPLATE,
    UPGRADE,
    await_nodes,
    fetch,
    follow_refusal,
    refused_upgrade,
    released_chart,
)
from sandbox import expect, refusal, run, step, wait_for


def failed_halfway(api: ControlPlane) -> None:
    step("an upgrade of the released chart that failed halfway")
    chart = released_chart()
    # Without this guard, only Kubernetes refuses another size, after Helm has changed the ConfigMap.
    guards = Path(chart, "templates/_guards.tpl")
    guards.write_text(guards.read_text().replace('{{- include "switchboard.guardFixedFields" . -}}', ""))

    run("helm", "install", "switchboard", chart, "--set=nodes.backups.enabled=true")
    await_nodes(api, 3)
    growth = "--set=nodes.replicas=5,nodes.storage.size=20Gi"
    refusal("Forbidden", "helm", "upgrade", "switchboard", chart, "--reuse-values", growth)
    expect(api.get("configmaps/switchboard-nodes")["data"]["nodes"].count(",") == 4, "the upgrade changed nothing")
    refused_upgrade("kubectl patch pvc", growth)
    run(*UPGRADE, "--set=image.tag=next")
    expect(api.get("configmaps/switchboard-nodes")["data"]["nodes"].count(",") == 2, "the list still has five nodes")


def volumes(api: ControlPlane) -> None:
    step("other volumes")
    api.provision()
    for claim, key in (("data", "nodes.storage"), ("backups", "nodes.backups.storage")):
        refused_upgrade(f'Set {key}.className=""', f"--set={key}.className=fast")
        refused_upgrade(f"Set {key}.size=10Gi", f"--set={key}.size=10G")
        run(*UPGRADE, f"--set={key}.size=10240Mi")
        follow_refusal(refused_upgrade("enlarge the volumes", f"--set={key}.size=20.5Gi"))
        run(*UPGRADE, f"--set={key}.size=20.5Gi")
        for ordinal in range(3):
            size = fetch("pvc", f"{claim}-switchboard-node-{ordinal}")["spec"]["resources"]["requests"]["storage"]
            expect(size == "20992Mi", f"a claim for {claim} has {size}")
    follow_refusal(refused_upgrade("Replace a volume", "--set=nodes.storage.className=fast"))
    run(*UPGRADE, "--set=nodes.storage.className=fast")
    refused_upgrade("Set fullnameOverride=switchboard", "--set=fullnameOverride=chat,existingSecret=switchboard")
    run(*UPGRADE, "--set=gateways.service.type=NodePort,gateways.service.externalTrafficPolicy=Local")
    run(*UPGRADE, "--set=gateways.service.type=ClusterIP")


def store_limit() -> None:
    step("the limit of the message store")
    refused_upgrade("three times its limit of 7GiB", "--set=messageStore.maxSize=7GiB")
    notes = run(*UPGRADE, "--set=nodes.settings.message_store_max_size=7GiB")
    expect("three times its limit of 7GiB" in notes, notes)
    refused_upgrade("remove that from nodes.settings", "--set=messageStore.maxSize=6Gi")
    notes = run(*UPGRADE, "--set=nodes.settings.message_store_max_size=,messageStore.maxSize=6Gi")
    expect("up to 6Gi" in notes and "three times" not in notes, notes)
    (container,) = fetch("statefulset", "switchboard-node")["spec"]["template"]["spec"]["containers"]
    expect({"name": "SWITCHBOARD_MESSAGE_STORE_MAX_SIZE", "value": "6Gi"} in container["env"], str(container))
    variable = {"name": "SWITCHBOARD_MESSAGE_STORE", "valueFrom": {"secretKeyRef": {"name": "redis", "key": "url"}}}
    notes = run(*UPGRADE, *(f"--set-json={role}.env={json.dumps([variable])}" for role in ("nodes", "gateways")))
    expect("volumes of all nodes" not in notes, notes)
    refused_upgrade("remove that from nodes.settings and nodes.env", "--set=messageStore.redisSecret=redis")


def other_secret(api: ControlPlane) -> None:
    step("another Secret")
    api.core("PATCH", "secrets/switchboard", {"stringData": {"cluster.secret": "old"}})
    rotation = {"copy": "\ufeff#note\r\nold # a note\n", "added": "old\nnew", "moved": "new\nold", "new": "new"}
    for name, lines in (rotation | {"other": "other"}).items():
        api.core("POST", "secrets", {"metadata": {"name": name}, "stringData": {"cluster.secret": lines}})
    for name in ("other", "moved"):
        refused_upgrade("another cluster.secret than the Secret switchboard", f"--set=existingSecret={name}")
    for name in rotation:
        run(*UPGRADE, f"--set=existingSecret={name}")
    refused_upgrade("set existingSecret=new", "--set=existingSecret=")
    run(*UPGRADE, "--set=nodes.stopped=true,existingSecret=other")
    wait_for("the end of the nodes", lambda: not any("-node-" in pod for pod in api.uids("pods")))
    refused_upgrade("set existingSecret=new", "--set=nodes.stopped=false")
    run(*UPGRADE, "--set=nodes.dataDir=restored")


def recovery(api: ControlPlane) -> None:
    step("a recovery from another folder")
    job = "--set=nodes.job.command=force-new-cluster --into /data/recovered --accept-loss"
    for source in ("--data-dir /data/directory", "--data-dir=/data/directory", "--data-dir /data/restored/former"):
        refused_upgrade("their data in /data/restored", f"{job} {source}")
        stopped = "--set=existingSecret=x,nodes.stopped=true,nodes.dataDir=restored"
        refusal("their data in /data/restored", *TEMPLATE, stopped, f"{job} {source}")
    refused_upgrade("their data in /data/restored", job, "--set=nodes.dataDir=recovered")
    run(*UPGRADE, f"{job} --data-dir /data/restored/")
    run(*UPGRADE, job)
    # The pod of a Job is immutable, too.
    run(*UPGRADE, "--set=image.tag=mended")
    (found,) = json.loads(run("kubectl", "get", "jobs", "-o", "json"))["items"]
    (container,) = found["spec"]["template"]["spec"]["containers"]
    expect(container["image"] == "switchboard:mended" and "--data-dir=/data/restored" in container["args"], str(found))
    run("helm", "uninstall", "switchboard", "--wait")
    refusal("set existingSecret=other", *INSTALL, "--set=nodes.dataDir=restored")
    run(*INSTALL, "--set=nodes.dataDir=restored,existingSecret=other")


def eviction(api: ControlPlane) -> None:
    step("eviction of a gateway while none is ready")
    await_nodes(api, 3)
    gateways = [name for name in api.uids("pods") if "-gateway-" in name]
    for name in gateways:
        # No budget protects a pending pod.
        api.core("PATCH", f"pods/{name}/status", {"status": {"phase": "Running"}})
    wait_for("the budget", lambda: fetch("pdb", "switchboard-gateway")["status"]["expectedPods"] == 2)
    api.evict(gateways[0])
    wait_for("the end of the evicted pod", lambda: gateways[0] not in api.uids("pods"))


def test(api: ControlPlane) -> None:
    api.enter("guards")
    failed_halfway(api)
    volumes(api)
    store_limit()
    other_secret(api)
    recovery(api)
    eviction(api)
