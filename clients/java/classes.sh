# Compilation for `test` and `conformance/run`, with Debian's libraries and without Maven.
# shellcheck shell=bash disable=SC2034 # the scripts use the variables

project=$(realpath "$(dirname "${BASH_SOURCE[0]}")/../..")
builds=$(realpath -m "${CARGO_TARGET_TMPDIR:-${CARGO_TARGET_DIR:-$project/target}/tmp}/java")

# Flags for a quick start and a small heap. The JVM's own messages must not enter a log under test.
jvm=(-XX:TieredStopAtLevel=1 -XX:+UseSerialGC -XX:-UsePerfData -Xms16m -Xmx384m -Xlog:disable)

# debian_jars NAME...: prints a class path.
debian_jars() {
    local name paths=()
    for name in "$@"; do
        paths+=("/usr/share/java/$name.jar")
        [[ -e ${paths[-1]} ]] || { echo "${paths[-1]} is missing; clients/java/README.md names the packages" >&2; return 1; }
    done
    (IFS=: && echo "${paths[*]}")
}

# compile NAME SOURCES CLASSPATH: prints the class path with the classes of that folder. Each state
# of the sources has a folder of its own, so a build never changes the classes of a running JVM.
compile() {
    local files sum classes
    mapfile -t files < <(find "$project/$2" -name '*.java' | sort)
    sum=$({ echo "$3" && cat "${BASH_SOURCE[0]}" "${files[@]}"; } | sha256sum | cut -c1-16)
    classes=$builds/$1-$sum
    mkdir -p "$builds"
    {
        flock 9
        if [[ ! -d $classes ]]; then
            find "$builds" -maxdepth 1 -name "$1-*" \( -mtime +1 -o -name '*.new' \) -exec rm -rf {} +
            # The manifests of Debian's jars name optional jars, which `path` would warn of.
            javac "${jvm[@]/#/-J}" --release 17 -encoding UTF-8 -proc:none -Xlint:all,-path -Werror \
                -cp "$3" -d "$classes.new" "${files[@]}" >&2 || return
            mv "$classes.new" "$classes"
        fi
    } 9>"$builds/$1.lock"
    echo "$classes:$3"
}

# library: prints the class path of the library. JACKSON_CLASSPATH replaces Debian's Jackson in it.
# The compiler always gets Debian's, as it does for a release.
library() {
    local jackson classpath
    jackson=$(debian_jars jackson-{core,databind,annotations}) || return
    classpath=$(compile library clients/java/src/main/java "$jackson") || return
    echo "${classpath%%:*}:${JACKSON_CLASSPATH:-$jackson}"
}
