# The machine of .ci/run and .ci/full: its toolchain, and the programs that stages need.
# shellcheck shell=bash disable=SC2154 # stages.sh sets `target`

# PROGRAM:PACKAGE, or one word if Debian's package has the name of the program.
debian_programs="apache2 caddy chromium curl fish git g++ haproxy ip:iproute2 iptables javac:openjdk-17-jdk-headless
    kill:procps luacheck:lua-check make man:man-db mandoc mkfs.ext4:e2fsprogs mvn:maven nginx:nginx-light redis-server
    shellcheck strace xz:xz-utils zsh"

cargo_deny_version=0.19.0
node_version_min=20.19
# For staticcheck in clients/go/lint. The library needs only the version in its go.mod.
go_version_min=1.26

# Programs that Debian lacks are installed below target/.
tools=$target/tools
PATH=$tools/node/bin:$tools/go/bin:$tools/deny/bin:$tools/nextest/bin:$PATH:/usr/sbin:/sbin

has() {
    type -P "$1" >/dev/null
}

# is_at_least VERSION MINIMUM
is_at_least() {
    printf '%s\n%s\n' "$2" "$1" | sort --version-sort --check=quiet
}

missing() {
    echo "missing: $1" >&2
    exit 2
}

# skip REASON: like `skip` of the test kit, a failure under CI.
skip() {
    [[ -z ${CI:-} ]] || missing "$1"
    echo "SKIPPED $1"
}

check_toolchain() {
    local minimum component
    has cargo || missing "the Rust toolchain, see https://rustup.rs"
    has cc || missing "a C compiler: gcc or clang"
    minimum=$(sed -n 's/^rust-version = "\(.*\)"/\1/p' Cargo.toml)
    is_at_least "$(rustc --version | cut -d ' ' -f 2)" "$minimum" || missing "Rust $minimum or newer (rustup update stable)"
    for component in fmt clippy; do
        cargo "$component" --version >/dev/null 2>&1 || rustup component add "${component/#fmt/rustfmt}" ||
            missing "cargo $component"
    done
}

has_namespaces() {
    [[ $(id -u) -eq 0 ]] && has iptables && has nsenter &&
        ip netns add "switchboard-ci-$$" 2>/dev/null && ip netns delete "switchboard-ci-$$"
}

# apt_install PACKAGE...: without starting the servers among them.
apt_install() (
    policy=/usr/sbin/policy-rc.d
    if [[ ! -e $policy ]]; then
        trap 'rm -f "$policy"' EXIT
        printf '#!/bin/sh\nexit 101\n' >"$policy"
        chmod +x "$policy"
    fi
    apt=(apt-get -qq -o Acquire::Retries=3 -o DPkg::Lock::Timeout=120)
    "${apt[@]}" update || echo "apt-get update failed; the package lists may be old"
    DEBIAN_FRONTEND=noninteractive "${apt[@]}" install --yes --no-install-recommends "$@"
)

# conda_install FOLDER PACKAGE...
conda_install() {
    has micromamba && micromamba create --quiet --yes --prefix "$tools/$1" --channel conda-forge "${@:2}"
}

# use_conda PACKAGE VERSION: installs that version once, and puts its programs first in PATH.
use_conda() {
    [[ -d $tools/$1-$2/bin ]] || conda_install "$1-$2" "$1=$2" || missing "$1 $2, which micromamba can't install"
    PATH=$tools/$1-$2/bin:$PATH
}

# Maven and Gradle keep the JDK that is in PATH now. A JDK of conda-forge ignores the certificate
# authorities of the machine, so it can't download through a mirror that needs one of them.
keep_jdk_for_builds() {
    local compiler
    compiler=$(realpath "$(type -P javac)") || missing "a JDK"
    export JAVA_HOME=${JAVA_HOME:-${compiler%/bin/javac}}
}

install_debian_programs() {
    local entry packages=()
    for entry in $debian_programs; do
        has "${entry%:*}" || packages+=("${entry#*:}")
    done
    python3 -c 'import ensurepip' 2>/dev/null || packages+=(python3-venv)
    [[ ${#packages[@]} -gt 0 ]] || return 0
    if [[ $(id -u) -eq 0 ]] && has apt-get; then
        apt_install "${packages[@]}"
    else
        skip "the Debian packages ${packages[*]}: only root can install them"
    fi
}

install_node() {
    has npm && is_at_least "$(node --print process.versions.node)" "$node_version_min" && return
    conda_install node 'nodejs=22' || skip "Node $node_version_min or newer: micromamba can't install it"
}

has_recent_go() {
    has go && is_at_least "$(go env GOVERSION)" "go$go_version_min"
}

install_go() {
    has_recent_go || conda_install go "go-nocgo=$go_version_min" ||
        skip "Go $go_version_min or newer: micromamba can't install it"
}

install_cargo_deny() {
    has cargo-deny || conda_install deny "cargo-deny=$cargo_deny_version" && return
    [[ -z ${CI:-} ]] || cargo install --locked --debug --root "$tools/deny" "cargo-deny@$cargo_deny_version"
}

install_nextest() {
    has cargo-nextest || conda_install nextest cargo-nextest ||
        cargo install --locked --debug --root "$tools/nextest" cargo-nextest
}

install_programs() {
    install_debian_programs
    install_node
    install_go
    install_cargo_deny
    install_nextest
}

install_packages() {
    .ci/packages || { [[ $? -eq 3 ]] && skip "packages of npm or Python: .ci/packages can't install them"; }
}
