# The projects of .ci/recipes. Each function LIBRARY_file or LIBRARY_git begins in an empty folder.
# shellcheck shell=bash disable=SC2154 # the script sets `checkout`, `module`, `work` and others

page_packages=(react@19.3.1 react-dom@19.3.1 vite@8.4.6)
service_packages=(typescript@6.0.3 @types/node@20.19.43)
gradle_version=9.3

use_pnpm() {
    [[ -d $work/pnpm ]] || npm install --prefix "$work/pnpm" pnpm@12.31.0
    export PATH=$work/pnpm/node_modules/.bin:$PATH XDG_{CACHE,DATA,STATE}_HOME="$work/pnpm"
}

# A later installation is what turns an installed folder into a link.
js_file() {
    echo '{"type":"module"}' >package.json
    follow "Browser client" 1
    npm install "${page_packages[@]}"
    use_js
    enter_clone
    npm ci
    use_js
}

js_git() {
    use_pnpm
    echo '{"type":"module"}' >package.json
    follow "Browser client" 2
    pnpm add "${page_packages[@]}"
    enter_clone
    pnpm install --frozen-lockfile
    use_js
}

use_js() {
    echo '<div id="root"></div><script type="module" src="/page.jsx"></script>' >index.html
    cat >page.jsx <<'PAGE'
import { createRoot } from 'react-dom/client';
import { Switchboard } from 'switchboard-client';
import { SwitchboardProvider, usePresence } from 'switchboard-client/react';

const Room = () => <p>{usePresence('room:7').length} here</p>;
createRoot(document.getElementById('root')).render(
  <SwitchboardProvider client={new Switchboard('/ws', { user: 'alice' })}><Room /></SwitchboardProvider>,
);
PAGE
    node_modules/.bin/vite build
    cat >receive.js <<'PROGRAM'
import assert from 'node:assert';
import { Switchboard } from 'switchboard-client';
import { usePresence } from 'switchboard-client/react';

assert.equal(typeof usePresence, 'function');
const client = new Switchboard(process.env.GATEWAY, { user: 'alice' });
const pushed = new Promise((resolve) => client.on('push', resolve));
client.connect();
await client.ready();
await fetch(`${process.env.API}/v1/users/alice/push`, { method: 'POST', body: '{"data":"hello"}' });
assert.equal((await pushed).data, 'hello');
process.exit();
PROGRAM
    timeout 60 node --experimental-websocket receive.js
}

node_file() {
    echo '{}' >package.json
    follow Node 1
    npm install "${service_packages[@]}"
    enter_clone
    npm ci
    use_node
}

node_git() {
    use_pnpm
    echo '{}' >package.json
    ! follow Node 2 >"$work/refusal" 2>&1 || fail "pnpm did not ask for the permission that the page announces"
    { echo allowBuilds: && grep -E '^ +"switchboard-service@.*: true' "$work/refusal"; } >pnpm-workspace.yaml ||
        fail "pnpm printed no entry: $(<"$work/refusal")"
    follow Node 2
    pnpm add "${service_packages[@]}"
    enter_clone
    pnpm install --frozen-lockfile
    use_node
}

# The same program as an ES module and in CommonJS, with types.
use_node() {
    tee push.mts >push.cts <<'PROGRAM'
import { Service } from 'switchboard-service';

const service = new Service({ apis: [String(process.env.API)] });
void service.pushToUser('nobody', { data: 'hello' }).then(({ outcome }) => {
  console.log(outcome);
  process.exit();
});
PROGRAM
    node_modules/.bin/tsc --strict --module node16 --types node push.mts push.cts
    says_offline node push.mjs
    says_offline node push.cjs
}

enter_venv() {
    python3 -m venv .venv
    PATH=$PWD/.venv/bin:$PATH
}

python_file() {
    use_python 1
    # The source distribution builds, too.
    pip install --force-reinstall --no-deps --no-cache-dir "$work/libraries/switchboard_service-$VERSION.tar.gz"
    python -c 'import switchboard_service'
}

python_git() {
    REPOSITORY=$hosted use_python 2
}

# use_python BLOCK
use_python() {
    enter_venv
    follow Python "$1"
    enter_clone
    enter_venv
    pip install -r requirements.txt
    pip show switchboard-service | grep -xF "Version: $VERSION"
    says_offline python -c 'import os, switchboard_service
print(switchboard_service.Service([os.environ["API"]]).push_to_user("nobody", "hello").outcome)'
}

go_file() {
    use_go 1
}

go_git() {
    if [[ $module == *.* ]]; then
        # Go would ask the publisher's host for the module.
        [[ $module == git.example.test/* ]] || { echo "SKIPPED go_git: --renamed tests this recipe" && return; }
        [[ $(block Go 2) != *replace* ]] || fail "a module path with a host needs no replace"
    fi
    REPOSITORY=$hosted GOPRIVATE=git.example.test use_go 2
}

# use_go BLOCK
use_go() {
    export GOWORK=off GOTOOLCHAIN=local GOFLAGS=-modcacherw CGO_ENABLED=0
    export GOPATH=$work/go GOCACHE=$target/tmp/go/cache
    go mod init outside
    follow Go "$1"
    cat >main.go <<PROGRAM
package main

import (
	"context"
	"fmt"
	"log"
	"os"

	"$module"
)

func main() {
	service, err := switchboard.NewService(switchboard.Settings{APIs: []string{os.Getenv("API")}})
	if err != nil {
		log.Fatal(err)
	}
	result, err := service.Push(context.Background(), switchboard.ToUser("nobody"), switchboard.Push{Data: "hello"})
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println(result.Outcome)
}
PROGRAM
    enter_clone
    GOPATH=$PWD.modules go build
    says_offline ./outside
}

java_file() {
    follow Java 1
    follow "Java with Maven" 1
    top_pom "$(block "Java with Maven" 3)" >pom.xml
    write_java .
    enter_clone
    use_maven .

    jar --list --file "$(find third_party -name "*-$VERSION.jar")" | grep -x META-INF/LICENSE
    jar --list --file "$(find third_party -name '*-sources.jar')" | grep -x switchboard/service/Service.java
}

# Maven with modules, started in the top folder and in that of a module.
modules_file() {
    follow Java 1
    follow "Java with Maven" 1
    top_pom '<packaging>pom</packaging><modules><module>server</module></modules>' >pom.xml
    write_java server
    cat >server/pom.xml <<POM
<project>
  <modelVersion>4.0.0</modelVersion>
  <parent><groupId>example</groupId><artifactId>outside</artifactId><version>1</version></parent>
  <artifactId>server</artifactId>
  $(block "Java with Maven" 3)
</project>
POM
    enter_clone
    use_maven server
    cd server || return
    use_maven .
}

# top_pom ELEMENTS
top_pom() {
    cat <<POM
<project>
  <modelVersion>4.0.0</modelVersion>
  <groupId>example</groupId><artifactId>outside</artifactId><version>1</version>
  <properties><maven.compiler.release>17</maven.compiler.release></properties>
  $(block "Java with Maven" 2)
  $1
  <build><plugins>
    <plugin><artifactId>maven-resources-plugin</artifactId><version>3.3.0</version></plugin>
    <plugin><artifactId>maven-compiler-plugin</artifactId><version>3.10.1</version></plugin>
    <plugin><artifactId>maven-dependency-plugin</artifactId><version>3.8.1</version></plugin>
  </plugins></build>
</project>
POM
}

# write_java FOLDER
write_java() {
    mkdir -p "$1/src/main/java"
    cat >"$1/src/main/java/Main.java" <<'PROGRAM'
import switchboard.service.Push;
import switchboard.service.Service;

public class Main {
    public static void main(String[] arguments) {
        try (Service service = Service.builder(System.getenv("API")).build()) {
            System.out.println(service.pushToUser("nobody", Push.of("hello", 1)).join().outcome());
        }
    }
}
PROGRAM
}

# use_maven FOLDER: Maven copies the library into its local repository, where it would hide a fault
# of the next recipe.
use_maven() {
    local repository=$work/maven
    mkdir -p "$repository"
    find "$repository" -name switchboard-service -prune -exec rm -r {} +

    mvn --batch-mode --no-transfer-progress --strict-checksums "-Dmaven.repo.local=$repository" \
        compile dependency:build-classpath -Dmdep.outputFile=target/classpath
    says_offline java -cp "$1/target/classes:$(<"$1/target/classpath")" Main
}

# One subproject for each of Gradle's two languages.
gradle_file() {
    local script
    keep_jdk_for_builds
    use_conda gradle "$gradle_version"
    follow Java 1
    echo 'include("kotlin", "groovy")' >settings.gradle
    for script in kotlin/build.gradle.kts groovy/build.gradle; do
        write_java "${script%/*}"
        cat >"$script" <<SCRIPT
plugins { id("application") }
application { mainClass = "Main" }
$(block "Java with Gradle" 1)
SCRIPT
    done
    enter_clone

    gradle --no-daemon --gradle-user-home "$work/gradle" installDist
    says_offline kotlin/build/install/kotlin/bin/kotlin
    says_offline groovy/build/install/groovy/bin/groovy
}

# The project has the locked crates of the checkout. Cargo's home is new, except for the registry,
# because Cargo would keep a copy of each run's repository.
rust_git() {
    local home=${CARGO_HOME:-$HOME/.cargo}
    mkdir "$work/cargo"
    find "$home/" -maxdepth 1 \( -name registry -o -name config.toml \) -exec ln -s -t "$work/cargo" {} +
    export CARGO_HOME=$work/cargo CARGO_TARGET_DIR=$target/tmp/outside CARGO_PROFILE_DEV_DEBUG=false CARGO_INCREMENTAL=0
    unset RUSTC_WORKSPACE_WRAPPER
    cargo init --name outside --vcs none
    cp "$checkout/Cargo.lock" .
    follow Rust 1
    cargo add tokio --features macros,rt-multi-thread
    cat >src/main.rs <<'PROGRAM'
use switchboard_client::{Client, Error, Push, To};

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let client = Client::new(&std::env::var("API")?)?;
    match client.push(To::User("nobody"), &Push::json(&"hello")?).await {
        Err(Error::Offline { .. }) => println!("offline"),
        other => println!("{other:?}"),
    }
    Ok(())
}
PROGRAM
    enter_clone
    cargo build
    says_offline "$CARGO_TARGET_DIR/debug/outside"
}
