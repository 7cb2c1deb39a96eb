# shellcheck shell=bash
# Environment of the scripts for Go, with the build cache in target/tmp. The go command locks its
# cache, so several scripts can run at once.

root=$(cd "$(dirname "${BASH_SOURCE[0]}")/../.." && pwd)
work=$(cd "$root" && realpath -m "${CARGO_TARGET_TMPDIR:-${CARGO_TARGET_DIR:-target}/tmp}/go")
mkdir -p "$work"

command -v go >/dev/null || { echo "Go is not installed." >&2 && exit 1; }
export GOWORK=off GOCACHE=$work/cache GOTOOLCHAIN=local GO111MODULE=on GOFLAGS=-buildvcs=false CGO_ENABLED=0

# build NAME FOLDER: builds the program in FOLDER as $work/NAME. A running copy keeps its file.
build() {
    {
        flock 9
        (cd "$root/$2" && go build -o "$work/$1" .)
    } 9>"$work/build.lock"
}
