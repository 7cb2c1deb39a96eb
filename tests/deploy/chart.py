"""The chart at a real API server: its schema, its refusals, its secret, and all of its options."""

import json
import re
import shlex
import subprocess
import tomllib
from pathlib import Path

import chart_guards
import manual
import sandbox
import scrapes
from container import switchboard_image
from control_plane import ControlPlane, Json
from kubelet import Kubelet
from network import HOST, Network
from release import AT_NODE, CHART, INSTALL, TEMPLATE, UPGRADE, await_nodes, fetch, released_chart
from sandbox import ROOT, expect, refusal, run, step, wait_for

# Values that the schema refuses, each with a word of its message.
WRONG = {
    "nodes.replicas=2": "replicas",
    "nodes.replica=3": "replica",
    "nodes.dataDir=../x": "dataDir",
    "nodes.storage.size=10": "size",
    "nodes.backups.every=hourly": "every",
    "nodes.settings.data_dir=/tmp": "data_dir",
    "gateways.settings.drain=5m": "drain",
    "gateways.settings.metrics_key_file=/x": "metrics_key_file",
    "gateways.url=chat.example.com": "url",
    "ingress.enabled=true": "host",
    "ipFamily=6": "ipFamily",
    "messageStore.maxSize=1000": "maxSize",
    "nodes.updateStrategy=Recreate": "updateStrategy",
}

RULE_KINDS = {"alert", "record"}


def without_cluster() -> None:
    step("lint, schema and versions")
    run("helm", "lint", "--strict", CHART, "--set", "existingSecret=x")
    for value, word in WRONG.items():
        message = refusal("schema", *TEMPLATE, "--set", f"existingSecret=x,{value}")
        expect(word in message, f"{value}: {message}")
    refusal("set existingSecret", *TEMPLATE)
    refusal("set existingSecret", *TEMPLATE, "--is-upgrade")
    refusal("nodes.stopped=true", *TEMPLATE, "--set", "existingSecret=x,nodes.job.command=check")
    rendered = run(*TEMPLATE, "--set", "existingSecret=x")
    expect("kind: Secret" not in rendered, "the chart makes a Secret beside existingSecret")
    own = run(*TEMPLATE, "--set", "existingSecret=x,gateways.settings.upstream_secret_file=/own")
    expect("upstream.secret" in rendered and "upstream.secret" not in own, "a gateway has no upstream secret, or two")
    version = tomllib.loads((ROOT / "Cargo.toml").read_text())["workspace"]["package"]["version"]
    for text in (rendered, (ROOT / "deploy/compose.yaml").read_text()):
        expect(f"switchboard:{version}" in text, f"the chart or the compose file does not run release {version}")


def scaling(api: ControlPlane) -> None:
    step("more and fewer nodes")
    before = api.uids("pods")
    templates = [("statefulset", "switchboard-node"), ("deployment", "switchboard-gateway")]
    specs = [fetch(*template)["spec"]["template"] for template in templates]
    run(*UPGRADE, "--set", "nodes.replicas=5")
    await_nodes(api, 5)
    message = refusal("--set nodes.removedFrom=3", *UPGRADE, "--set", "nodes.replicas=3")
    expect(re.findall(r"members remove switchboard-node-(\d)", message) == ["4", "3"], message)
    refusal("confirms another number", *UPGRADE, "--set", "nodes.replicas=1,nodes.removedFrom=3")
    run(*UPGRADE, "--set", "nodes.replicas=3,nodes.removedFrom=3")
    await_nodes(api, 3)
    refusal("confirms another number", *UPGRADE, "--set", "nodes.replicas=5")
    expect(api.uids("pods") == before, "scaling replaced a pod")
    expect([fetch(*template)["spec"]["template"] for template in templates] == specs, "scaling changed a template")
    refusal("nodes.stopped=true first", *UPGRADE, "--set", "nodes.dataDir=other")
    refusal("--cascade=orphan", *UPGRADE, "--set", "nodes.backups.enabled=true")


def secrets(api: ControlPlane) -> dict[str, str]:
    names = ("switchboard", "switchboard-metrics-key", "switchboard-upstream-secret")
    return {key: value for name in names for key, value in api.get(f"secrets/{name}")["data"].items()}


def expect_mounted(metrics: str, upstream: str) -> None:
    """Checks the names of the Secrets from which the pods get the two keys."""
    wanted = {"metrics-key": metrics}
    for kind, name, more in (("statefulset", "node", {}), ("deployment", "gateway", {"upstream-secret": upstream})):
        volumes = fetch(kind, f"switchboard-{name}")["spec"]["template"]["spec"]["volumes"]
        found = {volume["name"]: volume["secret"]["secretName"] for volume in volumes if volume["name"] != "secrets"}
        expect(found == wanted | more, f"a {name} mounts {found}")


def added_secrets(api: ControlPlane) -> None:
    step("an upgrade adds the secrets that the released chart or an existing Secret lacks")
    api.enter("added")
    run("helm", "install", "switchboard", released_chart())
    former = api.get("secrets/switchboard")["data"]
    own = ("switchboard-metrics-key", "switchboard-upstream-secret")
    for existing in ("", "switchboard"):
        run(*UPGRADE, f"--set=existingSecret={existing}")
        expect(len(secrets(api)) == 5 and former.items() < secrets(api).items(), "the upgrade has other secrets")
        expect_mounted(*own)
        run("kubectl", "delete", "secret", *own)

    api.core("PATCH", "secrets/switchboard", {"stringData": {"metrics.key": "m" * 64}})
    run(*UPGRADE)
    expect_mounted("switchboard", "switchboard-upstream-secret")
    expect(not api.get("secrets/switchboard-metrics-key"), "the chart makes a second metrics key")


def life_of_the_secret(api: ControlPlane) -> None:
    """Pods stay pending here, because nothing runs them."""
    step("installation")
    api.enter("pending")
    run(*INSTALL)
    await_nodes(api, 3)
    expect(len(set(secrets(api).values())) == 5, "five different secrets")
    scaling(api)
    step("the secret outlasts upgrade, rollback and uninstall")
    api.core("PATCH", "secrets/switchboard", {"stringData": {"cluster.secret": "r" * 64}})
    rotated = secrets(api)
    uninstall = ["helm", "uninstall", "switchboard", "--wait"]
    for command in (UPGRADE, ["helm", "rollback", "switchboard", "1"], uninstall, INSTALL):
        run(*command)
        expect(secrets(api) == rotated, f"{command} changed a secret")
    run(*UPGRADE, "--set", "nodes.replicas=5")
    api.core("DELETE", "secrets/switchboard")
    refusal("the Secret switchboard is missing", *UPGRADE)
    run(*uninstall)
    refusal("data-switchboard-node-0", *INSTALL, "--set", "nodes.replicas=5")
    refusal("Set nodes.replicas=5", *INSTALL, "--set", "existingSecret=x")
    run(*INSTALL, "--set", "existingSecret=x,nodes.replicas=5")
    manual.follow("kubernetes.md", "Uninstall")
    run(*INSTALL)
    expect(not secrets(api).items() & rotated.items(), "a new installation has an old secret")


def other_names() -> None:
    manual.follow("kubernetes.md", "GitOps")
    run("kubectl", "apply", "--dry-run=server", "--validate=strict", "--warnings-as-errors", "-f", "chat.yaml")
    step("a new namespace, and the longest name of a release")
    run("helm", "install", "a.b" + "c" * 50, CHART, "--namespace=new", "--create-namespace")
    pods = ["kubectl", "get", "pods", "--namespace=new", "-o", "name"]
    wait_for("the pods of a long name", lambda: len(run(*pods).split()) == 5, 1)


def define_operator_kinds(api: ControlPlane) -> None:
    """Kinds of the Prometheus Operator, without their schemas."""
    schema = {"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": True}}
    for kind in ("PodMonitor", "PrometheusRule"):
        plural, versions = f"{kind.lower()}s", [{"name": "v1", "served": True, "storage": True, "schema": schema}]
        names = {"kind": kind, "plural": plural}
        spec = {"group": "monitoring.coreos.com", "scope": "Namespaced", "names": names, "versions": versions}
        definition = {"metadata": {"name": f"{plural}.monitoring.coreos.com"}, "spec": spec}
        api.request("POST", "/apis/apiextensions.k8s.io/v1/customresourcedefinitions", definition)
    run("kubectl", "wait", "--for=condition=established", "crd", "--all")


def make_certificate() -> None:
    hosts = "DNS:*.switchboard-nodes.options.svc.cluster.local,DNS:*.options.svc.cluster.local"
    new = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 30"
    manual.shell(f"""
        {new} -subj /CN=authority -keyout ca.key -out ca.crt
        {new} -subj /CN=api -keyout tls.key -out tls.crt -CA ca.crt -CAkey ca.key \\
            -addext 'subjectAltName={hosts}' -addext basicConstraints=CA:FALSE
        kubectl create secret generic tls --from-file tls.crt --from-file tls.key --from-file ca.crt
    """)


def start_redis() -> None:
    flags = ["--bind", HOST, "--requirepass", "hush", "--appendonly", "yes", "--logfile", "logs/redis"]
    subprocess.Popen(["redis-server", *flags])
    run("kubectl", "create", "secret", "generic", "redis", f"--from-literal=address=redis://:hush@{HOST}")


def all_options(api: ControlPlane, network: Network, program: Path) -> None:
    step("all options, from a package of the chart")
    api.enter("options")
    has_ipv6 = Path("/proc/net/if_inet6").exists()
    if not has_ipv6:
        print("SKIPPED pods with IPv6: the kernel has none")
    kubelet = Kubelet(api, network, switchboard_image(program), has_ipv6)
    manual.intercept("kubectl", kubelet.kubectl_exec, "exec")
    define_operator_kinds(api)
    make_certificate()
    start_redis()
    run("kubectl", "create", "serviceaccount", "chat")
    run("helm", "package", CHART, "--destination", "packages")
    (package,) = Path("packages").iterdir()
    values = ["--values", str(Path(__file__).with_name("options.yaml")), f"--set=ipFamily=IPv{6 if has_ipv6 else 4}"]
    notes = run("helm", "install", "switchboard", package, *values, "--wait")
    commands = re.findall(r"^  (kubectl .*)", notes, re.MULTILINE)
    expect(len(commands) == 4, notes)
    manual.shell("\n".join(commands))
    # In place of the autoscaler. A later upgrade has to leave this number alone.
    run("kubectl", "scale", "deployment/switchboard-gateway", "--replicas=2")
    wait_for("two gateways", lambda: len(gateways()) == 2, 1)
    expect({gateway["url"] for gateway in gateways()} == {"wss://chat.example.com/ws"}, str(gateways()))
    annotations = fetch("ingress", "switchboard")["metadata"]["annotations"]
    quiet = {"idle": "75", "nginx.ingress.kubernetes.io/enable-access-log": "false"}
    expect(quiet.items() <= annotations.items(), f"the ingress has the annotations {annotations}")
    expect_settings(kubelet)
    expect_redis(api)
    expect_monitoring(api)
    scrapes.expect_key_of_monitors(api, kubelet)
    scrapes.expect_separate_releases()
    later_backups(api, kubelet, package)


def gateways() -> Json:
    return json.loads(run(*AT_NODE, "gateways", "-o", "json"))["gateways"]


def expect_settings(kubelet: Kubelet) -> None:
    container = next(pod.container for pod in kubelet.running() if "gateway" in pod.name and pod.container)
    flags = Path(f"/proc/{container.process.pid}/cmdline").read_text().split("\0")
    meant = ["--connections-max=1000000", '--client-token-issuer=a "$(POD_IP)" & $$', "--client-path=/a,/b"]
    expect(set(meant) <= set(flags), f"a gateway has the flags {flags}")


def expect_redis(api: ControlPlane) -> None:
    step("stored messages in Redis")
    run(*AT_NODE, "messages", "rules", "set", "inbox", "--users", "*")
    key = run(*AT_NODE, "keys", "create", "sender", "--role", "push").strip()
    at_gateway = ["kubectl", "exec", "deployment/switchboard-gateway", "--", "/switchboard"]
    gateway_api = ["--api", "https://switchboard-api.options.svc.cluster.local:8100", "--key", key]
    for user, command, flags in (("ann", AT_NODE, []), ("bob", at_gateway, gateway_api)):
        run(*command, "push", "user", user, "--data", "1", "--store", *flags)
        stored = run("redis-cli", "-h", HOST, "-a", "hush", "keys", f"*{user}*")
        expect(user in stored, f"Redis lacks the inbox of {user}")
    expect("hush" not in json.dumps(api.get("pods")), "a pod shows the password of Redis")
    for name in ("switchboard-node", "switchboard-gateway"):
        expect(fetch("networkpolicy", name)["spec"]["policyTypes"] == ["Ingress"], "a policy limits the way to Redis")
    accounts = {pod["spec"]["serviceAccountName"] for pod in api.get("pods")["items"]}
    expect(accounts == {"chat"}, f"the pods have the service accounts {accounts}")


def expect_monitoring(api: ControlPlane) -> None:
    source = ROOT / "deploy/monitoring"
    groups = fetch("prometheusrule", "switchboard")["spec"]["groups"]
    rules = [(kind, rule[kind]) for group in groups for rule in group["rules"] for kind in rule.keys() & RULE_KINDS]
    expect({kind for kind, _ in rules} == RULE_KINDS, f"the chart has the rules {rules}")
    expect(rules == re.findall(r"- (alert|record): (\S+)", (source / "alerts.yaml").read_text()), str(rules))
    dashboard = api.get("configmaps/switchboard-dashboard")["data"]["switchboard.json"]
    expect(dashboard == (source / "dashboard.json").read_text(), "the dashboard differs from its source")
    for name, count in (("switchboard-node", 3), ("switchboard-gateway", 2)):
        selectors = [fetch(kind, name)["spec"]["selector"] for kind in ("podmonitor", "pdb")]
        for selector in [*selectors, fetch("networkpolicy", name)["spec"]["podSelector"]]:
            labels = ",".join(map("=".join, selector["matchLabels"].items()))
            pods = run("kubectl", "get", "pods", "-l", labels, "-o", "name").split()
            expect(len(pods) == count and all(name in pod for pod in pods), f"{labels} selects {pods}")


def later_backups(api: ControlPlane, kubelet: Kubelet, package: Path) -> None:
    step("scheduled backups in a running installation, by the steps of the refusal")
    upgrade = ["helm", "upgrade", "switchboard", str(package), "--reuse-values", "--set=nodes.backups.enabled=true"]
    run(*shlex.split(refusal("--cascade=orphan", *upgrade).split("`")[1]))
    run(*upgrade)
    expect(fetch("deployment", "switchboard-gateway")["spec"]["replicas"] == 2, "the upgrade overrides the autoscaler")
    for ordinal in range(3):
        renew(kubelet, f"switchboard-node-{ordinal}")
    folder = Path("volumes", api.uids("persistentvolumeclaims")["backups-switchboard-node-0"])
    wait_for("a scheduled backup", lambda: any(folder.glob("*.backup")))
    data = Path("volumes", api.uids("persistentvolumeclaims")["data-switchboard-node-0"], "directory")
    expect(data.stat().st_mode & 0o777 == 0o700, "the group of the pod can read the data directory")
    run(*AT_NODE, "snapshot", "restore", "/backups", "--data-dir", "/data/new")


def renew(kubelet: Kubelet, name: str) -> None:
    run("kubectl", "delete", "pod", name)
    wait_for("three ready nodes", lambda: sum(pod.is_ready for pod in kubelet.running() if "-node-" in pod.name) == 3)


def test(program: Path) -> None:
    Path("deploy").symlink_to(ROOT / "deploy")
    manual.install("switchboard", f'exec {shlex.quote(str(program))} "$@"')
    without_cluster()
    network, api = Network(), ControlPlane()
    life_of_the_secret(api)
    other_names()
    added_secrets(api)
    chart_guards.test(api)
    all_options(api, network, program)


if __name__ == "__main__":
    sandbox.main(test)
