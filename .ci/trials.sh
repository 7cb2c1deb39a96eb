# Frame of .ci/recipes and .ci/versions: a temporary folder, a cluster, and a list of trials.
# shellcheck shell=bash disable=SC2154 # the scripts set `program`

target=$(realpath -m "${CARGO_TARGET_DIR:-target}")
work=$(mktemp -d)
dev=
failures=0

# shellcheck source=.ci/machine.sh
source .ci/machine.sh

trap 'stop_cluster; rm -rf "$work"' EXIT
trap 'exit 143' INT TERM

fail() {
    echo "FAILED: $1" >&2
    exit 1
}

# start_cluster FLAG...: of `switchboard dev`.
start_cluster() {
    local deadline=$((SECONDS + 120))
    : >"$work/dev.out"
    env -i "$program" dev --ports auto --directories 1 "$@" >"$work/dev.out" 2>"$work/log" &
    dev=$!
    until grep -q '"ready":true' "$work/dev.out"; do
        { [[ $SECONDS -lt $deadline ]] && kill -0 "$dev"; } || fail "the cluster is not ready: $(tail "$work/log")"
        sleep 0.2
    done
}

stop_cluster() {
    [[ -z $dev ]] || { kill "$dev" && wait "$dev"; } 2>/dev/null || true
    dev=
}

# gateways FILTER: applies a filter of jq to the list of the cluster's gateways.
gateways() {
    grep -m 1 '"ready":true' "$work/dev.out" | jq --exit-status --raw-output ".gateways | $1"
}

# trial NAME COMMAND...: runs the command in a subshell. A failure is counted, and shows its output.
trial() {
    local began=$SECONDS status
    # A condition around the subshell would switch off its `set -e`.
    set +e
    (set -e && "${@:2}") >"$work/trial.log" 2>&1
    status=$?
    set -e

    if [[ $status -eq 0 ]]; then
        grep -a '^SKIPPED ' "$work/trial.log" || true
        echo "ok: $1, $((SECONDS - began)) s"
    else
        tail --lines 300 "$work/trial.log"
        echo "FAILED: $1"
        failures=$((failures + 1))
    fi
}
