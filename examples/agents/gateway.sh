#!/bin/sh
# Usage: gateway.sh N
#
# Starts the gateway gw-N in the background, as a service manager would, and waits until it is
# ready. Its process ID and its log are in the folder `run`.
set -eu
cd "$(dirname "$0")"
n=$1 host=${HOST:-127.0.0.1} program=../../target/quick/switchboard
mkdir -p run

# The gateway inherits this lock, so its successor starts when it has ended.
exec 9>"run/gw-$n.lock"
flock --timeout 60 9
$program gateway --id "gw-$n" --cluster dev --directory "${DIRECTORY:-127.0.0.1:7201,127.0.0.1:7202,127.0.0.1:7203}" \
    --listen-clients "$host:800$n" --listen-api "$host:810$n" --listen-peer "$host:820$n" >>"run/gw-$n.log" 2>&1 &
echo $! >"run/gw-$n.pid"
$program status --wait --api "http://$host:810$n" >/dev/null
echo "gw-$n is ready"
