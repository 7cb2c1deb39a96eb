"""Key and labels of the chart's scrapes, and its alert rules, for chart.py."""

import base64
import http.client
import json
import ssl
from pathlib import Path

from control_plane import ControlPlane, Json
from kubelet import Kubelet, Pod, port_of
from release import fetch
from sandbox import expect, run


def status_of(pod: Pod, path: str, key: str) -> int:
    """Asks the API of a pod by its address, as Prometheus does."""
    tls = ssl.create_default_context(cafile="ca.crt")
    tls.check_hostname = False
    connection = http.client.HTTPSConnection(pod.address, port_of(pod.template, "api"), timeout=30, context=tls)
    connection.request("GET", path, headers={"Authorization": f"Bearer {key}"} if key else {})
    status = connection.getresponse().status
    connection.close()
    return status


def expect_key_of_monitors(api: ControlPlane, kubelet: Kubelet) -> None:
    """The key of a PodMonitor opens the metrics of its pods, and no other route."""
    for pod in kubelet.running():
        component = pod.metadata["labels"]["app.kubernetes.io/component"]
        (endpoint,) = fetch("podmonitor", f"switchboard-{component}")["spec"]["podMetricsEndpoints"]
        source = endpoint["authorization"]["credentials"]
        key = base64.b64decode(api.get(f"secrets/{source['name']}")["data"][source["key"]]).decode()

        found = [status_of(pod, "/metrics", key), status_of(pod, "/metrics", ""), status_of(pod, "/v1/cluster", key)]
        expect(found == [200, 401, 401], f"{pod.name} answers {found}")


def target_labels(namespace: str) -> str:
    """Labels of node 0 after the relabelings of the PodMonitor alone."""
    (endpoint,) = fetch("podmonitor", "switchboard-node")["spec"]["podMetricsEndpoints"]
    names = {"sourceLabels": "source_labels", "targetLabel": "target_label"}
    rules = [{names.get(key, key): value for key, value in rule.items()} for rule in endpoint["relabelings"]]
    pod = {"__meta_kubernetes_namespace": namespace, "__meta_kubernetes_pod_name": "switchboard-node-0"}
    targets = [{"targets": ["127.0.0.1:1"], "labels": pod}]
    job = {"job_name": "switchboard", "static_configs": targets, "relabel_configs": rules}
    Path("scrapes.json").write_text(json.dumps({"scrape_configs": [job]}))
    found = run("promtool", "check", "service-discovery", "--timeout=15s", "scrapes.json", "switchboard")
    (target,) = json.loads(found)
    return ",".join(f'{name}="{value}"' for name, value in target["labels"].items() if not name.startswith("__"))


def expect_separate_releases() -> None:
    """Of two releases with one name, the one without a majority has the alert."""
    series: list[Json] = []
    for namespace, has_quorum in (("prod", 0), ("staging", 1)):
        labels = target_labels(namespace)
        cluster = f'role="directory",switchboard_cluster="switchboard",switchboard_cluster_id="{namespace}"'
        series.append({"series": f"switchboard_process_info{{{labels},{cluster}}}", "values": "1x5"})
        series.append({"series": f"switchboard_raft_has_quorum{{{labels}}}", "values": f"{has_quorum}x5"})
    firing = 'count by (namespace) (ALERTS{alertname="SwitchboardNoQuorum",alertstate="firing"})'
    check = {"expr": firing, "eval_time": "5m", "exp_samples": [{"labels": '{namespace="prod"}', "value": 1}]}
    test = {"interval": "1m", "input_series": series, "promql_expr_test": [check]}
    Path("rules.json").write_text(json.dumps(fetch("prometheusrule", "switchboard")["spec"]))
    Path("rules.test.json").write_text(json.dumps({"rule_files": ["rules.json"], "tests": [test]}))
    run("promtool", "test", "rules", "rules.test.json")
