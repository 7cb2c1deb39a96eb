# What the tests of the packages share: namespaces, waiting, and a push to a real client.
# shellcheck shell=bash

# Every test has its own network, mounts and processes, which end with it.
if [[ -z ${IS_ISOLATED:-} ]]; then
    IS_ISOLATED=1 exec unshare --net --mount --pid --fork --kill-child --mount-proc "$0" "$@"
fi
mount -t tmpfs tmpfs /run
ip link set lo up
unset "${!SWITCHBOARD_@}" {http,https,all}_proxy {HTTP,HTTPS,ALL}_PROXY

project=$(realpath "$(dirname "${BASH_SOURCE[0]}")/../..")
packages=$(realpath "$1")
work=$(mktemp -d)
patience=90
cd "$work" || exit

# tear_down STATUS: tests replace it, to remove what outlives the namespaces.
tear_down() { :; }

finish() {
    local status=$?
    set +e
    trap - ERR
    tear_down "$status"
    [[ $status -eq 0 ]] || find "$work" -maxdepth 1 -name '*.log' -exec tail --verbose --lines 20 {} +
    rm -rf --one-file-system "$work"
    exit "$status"
}
trap finish EXIT
trap 'exit 143' INT TERM
set -o errtrace
trap 'echo "FAILED in line $LINENO of ${BASH_SOURCE[0]##*/}: $BASH_COMMAND" >&2' ERR

fail() {
    echo "FAILED: $1" >&2
    exit 1
}

# package PATTERN: the path of a package.
package() {
    compgen -G "$packages/$1" || fail "$packages has no $1; the stage package builds it"
}

# expect WHAT ACTUAL PATTERN
expect() {
    # shellcheck disable=SC2053 # a pattern
    [[ $2 == $3 ]] || fail "$1: expected $3, found $2"
}

# eventually COMMAND...: repeats it until it succeeds, for `patience` seconds at most.
eventually() {
    local deadline=$((SECONDS + patience))
    until "$@" >"$work/attempt" 2>&1; do
        [[ $SECONDS -lt $deadline ]] || fail "not within $patience s: $*: $(<"$work/attempt")"
        sleep 0.2
    done
}

# is_ready API
is_ready() {
    curl --silent --show-error --fail --max-time 5 "$1/readyz"
}

# process_status PID FIELD
process_status() {
    awk -v field="$2:" '$1 == field { print $2 }' "/proc/$1/status"
}

# push_arrives URL API [KEY]: alice connects to URL, and gets a push from API.
push_arrives() {
    local client authorization=()
    [[ -z ${3:-} ]] || authorization=(--header "Authorization: Bearer $3")
    : >"$work/frames"
    PYTHONUNBUFFERED=1 wsdump --raw --eof-wait 200 "$1" </dev/null >"$work/frames" 2>&1 &
    client=$!
    eventually has_frame '"type":"welcome"'
    curl --silent --show-error --fail-with-body --max-time 30 "${authorization[@]}" --output "$work/answer" \
        "$2/v1/users/alice/push" -d '{"event":"hello","data":"from afar"}' || fail "the push: $(<"$work/answer")"
    eventually has_frame '"type":"push".*"event":"hello","data":"from afar"'
    kill "$client"
    wait "$client" || true
}

has_frame() {
    grep -e "$1" "$work/frames" || { cat "$work/frames" && false; }
}

# The steps of README.md, with `dev` on its usual ports.
quick_start() {
    eventually is_ready http://127.0.0.1:8101
    eventually is_ready http://127.0.0.1:8102
    push_arrives 'ws://127.0.0.1:8001/ws?user=alice' http://127.0.0.1:8102
}

# secured_push CLIENTS API ROOT FOLDER COMMAND...
# COMMAND runs the program in the root directory ROOT, in which FOLDER has the secrets.
secured_push() {
    local token status
    eventually is_ready "http://$2"
    status=$(curl --silent --output /dev/null --write-out '%{http_code}' "http://$2/v1/users/alice/push" -d '{}')
    expect "a push without a key" "$status" 401
    status=$(curl --silent --output /dev/null --write-out '%{http_code}' "http://$2/metrics")
    expect "metrics without a key" "$status" 401
    token=$("${@:5}" token mint --user alice --secret-file "$4/token.secret")
    push_arrives "ws://$1/ws?token=$token" "http://$2" "$(grep -v '^#' "$3$4/first.key")"
}

# shellcheck source=tests/packages/prometheus.sh
source "$project/tests/packages/prometheus.sh"

# steps FUNCTION...
steps() {
    local step
    for step; do
        "$step"
        echo "ok: $step"
    done
}
