# The rows of .ci/versions. Their cases are those that depend most on a runtime or a framework.
# shellcheck shell=bash disable=SC2154 # the script sets `copies`, `end`, `program` and `work`

# conformance SERVER [CASE...]
conformance() {
    .ci/packages clients/conformance
    node "$copies/clients/conformance/run.js" --program "$program" --server "$1" \
        welcome payloads order join newest-wins calls server-calls wrong-key "${@:2}" killed-carrier shutdown
}

# equals_redis FRAMEWORK VARIANT
equals_redis() {
    clients/conformance/frameworks/run --program "$program" "$1" transcripts --only "$2" --seed 1 --rounds 1
}

# with_cluster COMMAND...: runs tests of a library.
with_cluster() {
    start_cluster --gateways 2 --lease 10s
    SWITCHBOARD_PROGRAM=$program SWITCHBOARD_APIS=$(gateways 'map("http://" + .api) | join(",")') "$@"
    stop_cluster
}

# python_tests MODULE...: the last step of a row. These tests use the client of websockets, which
# in 14.0 discards unread messages at a close. The library does not use that client.
python_tests() {
    [[ $(version websockets) != 14.0 ]] || pip install websockets==14.1
    with_cluster clients/python/tests/with-cluster "$@"
}

test_react() {
    local description
    use_node
    use_npm {react,react-dom}@"$(version react)"
    .ci/packages clients/js

    head --bytes 32 /dev/urandom | base64 >"$work/secret"
    start_cluster --gateways 2 --client-token-hmac-secret-file "$work/secret"
    description=$(gateways '{api: "http://\(.[0].api)", urls: map("ws://\(.clients)/ws"), patienceMs: 30000}' |
        jq --arg secretFile "$work/secret" --arg browser "$(type -P chromium)" '. + $ARGS.named')
    cd "$copies/clients/js" || return
    CLUSTER=$description node target/react.cluster.js
}

test_node() {
    use_node
    clients/node/test/conformance --build
    conformance clients/node/test/conformance awkward-payloads
    with_cluster clients/node/test/with-cluster network.js
}

test_bun() {
    use_node
    use_bun
    # The comparison needs methods that the oldest Socket.IO lacks.
    use_npm "socket.io@$(end=newest version socket.io)"
    equals_redis socket.io mixed
    conformance "'$SERVER_RUNTIME' '$copies/clients/node/test/conformance-server.js'" awkward-payloads
    with_cluster env --chdir "$copies/clients/node/test" "$SERVER_RUNTIME" test --timeout 300000 ./network.js
}

test_socket_io() {
    use_node
    use_npm "socket.io@$(version socket.io)"
    with_cluster clients/node/test/with-cluster socket-io-{lifecycle,joins,stalls}.js
    [[ $end == oldest ]] || equals_redis socket.io mixed
}

# The last version whose `io.close()` leaves the adapter open.
test_socket_io_between() {
    use_node
    use_npm socket.io@4.7.4
    with_cluster clients/node/test/with-cluster socket-io-lifecycle.js
}

test_python() {
    use_python "$(version python)"
    conformance clients/python/tests/conformance awkward-payloads
    python_tests with_tokens data_types networks dropping greenlets health
}

test_python_socketio() {
    use_python "$(version python)"
    equals_redis python-socketio mixed
    python_tests socketio_{users,rooms,deployed} stalls.{AsyncSocketIo,BlockingSocketIo,SocketIoUnderDaphne}
}

test_channels() {
    use_python "$(version python)"
    equals_redis channels uvicorn
    python_tests channels_{layer,users,deployed} stalls.ChannelsUnder{Uvicorn,Daphne}
}

# From Python 3.14 on, all greenlets of a thread share the current task of asyncio.
test_gevent_between() {
    use_copies gevent
    use_python 3.14
    python_tests greenlets socketio_deployed
}

# The gate runs the tests of the library for Go with the newest version.
test_go() {
    use_conda go-nocgo "$(version go)"
    unset GOROOT
    clients/go/conformance/run --build
    conformance clients/go/conformance/run awkward-payloads
    [[ $end == newest ]] || with_cluster clients/go/test
}

test_java() {
    keep_jdk_for_builds
    use_conda openjdk "$(version java)"
    use_jackson
    clients/java/conformance/run --build
    conformance clients/java/conformance/run awkward-payloads
    with_cluster clients/java/test
}

# The gate builds the SDK for Rust with the versions of Cargo.lock.
test_rust() {
    local api deadline owner
    python3 deploy/package/oldest_crates.py "$work/rust"
    cargo build --quiet --manifest-path "$work/rust/Cargo.toml" --target-dir "$CARGO_TARGET_TMPDIR/rust"

    start_cluster --gateways 1
    api=http://$(gateways '.[0].api')
    SWITCHBOARD_API=$api OWNER=oldest timeout 120 "$CARGO_TARGET_TMPDIR/rust/debug/owner" &
    owner=$!
    deadline=$((SECONDS + 60))
    until curl --silent --max-time 10 "$api/v1/users/cart-7/push" --data '{"data":"apples","ack":"client"}' |
        jq --exit-status --slurp '.[0].results[0].reply[0] == "apples"'; do
        [[ $SECONDS -lt $deadline ]] || fail "the owner of the manual does not answer"
        sleep 0.2
    done
    kill "$owner"
}

# is_refused NAME COMMAND...: the command fails, and names the oldest version of the table.
is_refused() {
    local oldest output
    oldest=$(end=oldest version "$1")
    ! output=$(timeout 120 "${@:2}" 2>&1) || fail "an older $1 than $oldest is accepted"
    grep -iE "needs $1 ${oldest%.0}(\.0)? or (later|newer)" <<<"$output" || fail "the refusal does not name $1 $oldest: $output"
}

test_socket_io_refused() {
    local older
    use_node
    .ci/packages clients/node
    start_cluster --gateways 1
    for older in 2.5.1 3.1.2; do
        use_npm "socket.io@$older"
        is_refused socket.io env --chdir "$copies/clients/node" node --eval "
            const { createAdapter } = require('switchboard-service/socket.io');
            require('socket.io')().adapter(createAdapter({ apis: ['http://$(gateways '.[0].api')'] }));
            process.exit();"
    done
}

# python_refuses NAME VERSION MODULE: as after an installation without the extra and its range.
python_refuses() {
    use_python "$(version python)"
    pip install --no-deps --target "$work/$1" "$1==$2"
    PYTHONPATH=$work/$1:$copies/clients/python/src \
        is_refused "$1" "$copies/clients/python/.venv/bin/python" -c "import switchboard_service.$3"
}

test_python_socketio_refused() {
    python_refuses python-socketio 5.11.4 socketio
}

test_channels_refused() {
    python_refuses channels 3.0.5 channels
}
