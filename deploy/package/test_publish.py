"""Tests of deploy/package/publish, with stand-ins for the registries on loopback."""

import base64
import email.parser
import hashlib
import io
import json
import os
import subprocess
import tempfile
import threading
import tomllib
import unittest
import zipfile
from collections.abc import Callable
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path
from typing import Any
from xml.etree import ElementTree

ROOT = Path(__file__).resolve().parents[2]
PUBLISH = ROOT / "deploy/package/publish"
VERSION = tomllib.loads((ROOT / "Cargo.toml").read_text())["workspace"]["package"]["version"]
URL = "https://git.example.test/owner/switchboard"

# Takes a request and its body, and returns a status and a text.
Route = Callable[[BaseHTTPRequestHandler, bytes], tuple[int, str]]


def attempt(*command: str | Path, folder: Path, **variables: str) -> subprocess.CompletedProcess[str]:
    # A registry in the caller's environment must not take precedence over the stand-in.
    replaced = {name.lower() for name in variables}
    environment = {name: value for name, value in os.environ.items() if name.lower() not in replaced} | variables
    return subprocess.run(
        command, check=False, cwd=folder, env=environment, text=True, capture_output=True, timeout=200
    )


def run(*command: str | Path, folder: Path, **variables: str) -> str:
    result = attempt(*command, folder=folder, **variables)
    assert result.returncode == 0, f"{command}: {result.stdout}{result.stderr}"
    return result.stdout


class Publishing(unittest.TestCase):
    def setUp(self) -> None:
        self.folder = Path(self.enterContext(tempfile.TemporaryDirectory()))

    def pack(self, *libraries: str) -> list[Path]:
        script = ROOT / "deploy/package/libraries"
        run(script, *libraries, folder=ROOT, CARGO_TARGET_DIR=str(self.folder), PACKAGE_URL=URL)
        return sorted((self.folder / "libraries").iterdir())

    def serve(self, route: Route) -> str:
        class Handler(BaseHTTPRequestHandler):
            def answer(self) -> None:
                status, text = route(self, self.rfile.read(int(self.headers.get("Content-Length", 0))))
                self.send_response(status)
                self.end_headers()
                self.wfile.write(text.encode())

            do_GET = do_POST = do_PUT = answer

            def log_message(self, format: str, *args: object) -> None:
                """Keeps the requests out of the test's output."""

        server = self.enterContext(HTTPServer(("127.0.0.1", 0), Handler))
        threading.Thread(target=server.serve_forever).start()
        self.addCleanup(server.shutdown)
        return f"127.0.0.1:{server.server_port}"

    def test_npm_gets_each_file_once_and_a_foreign_package_is_an_error(self) -> None:
        files = self.pack("js", "node")
        packages: dict[str, Any] = {}

        def registry(request: BaseHTTPRequestHandler, body: bytes) -> tuple[int, str]:
            if request.command == "GET":
                return (200, json.dumps(packages[request.path])) if request.path in packages else (404, "{}")
            if request.path in packages:
                return 403, "{}"
            packages[request.path] = json.loads(body)
            return 200, "{}"

        address = self.serve(registry)
        (self.folder / "npmrc").write_text(f"//{address}/:_authToken=made-up\nupdate-notifier=false\n")
        settings = {
            "npm_config_registry": f"http://{address}",
            "npm_config_userconfig": str(self.folder / "npmrc"),
            "npm_config_cache": str(self.folder / "cache"),
        }
        relative = [file.relative_to(self.folder) for file in files]
        run(PUBLISH, "npm", relative[0], folder=self.folder, **settings)
        self.assertIn("published already", run(PUBLISH, "npm", *relative, folder=self.folder, **settings))
        for name, file in zip(["/switchboard-client", "/switchboard-service"], files, strict=True):
            (attachment,) = packages[name]["_attachments"].values()
            self.assertEqual(base64.b64decode(attachment["data"]), file.read_bytes())
            self.assertEqual(packages[name]["dist-tags"], {"next" if "-" in VERSION else "latest": VERSION})
            self.assertEqual(packages[name]["versions"][VERSION]["repository"]["url"], f"git+{URL}.git")

        packages["/switchboard-client"]["versions"][VERSION]["dist"]["integrity"] = "sha512-other"
        self.assertNotEqual(attempt(PUBLISH, "npm", files[0], folder=self.folder, **settings).returncode, 0)

    def test_maven_gets_a_signed_bundle_and_a_refusal_is_an_error(self) -> None:
        (file,) = self.pack("java")
        bundles: list[bytes] = []
        states = ["VALIDATING", "PUBLISHING", "FAILED"]

        def portal(request: BaseHTTPRequestHandler, body: bytes) -> tuple[int, str]:
            if request.headers["Authorization"] != f"Bearer {base64.b64encode(b'user:password').decode()}":
                return 401, "wrong token"
            if request.path == "/api/v1/publisher/status?id=7":
                return 200, json.dumps({"deploymentState": states.pop(0), "errors": "the reason"})
            if request.path != "/api/v1/publisher/upload?publishingType=AUTOMATIC":
                return 404, ""
            head = f"Content-Type: {request.headers['Content-Type']}\r\n\r\n".encode()
            bundle = list(email.parser.BytesParser().parsebytes(head + body).walk())[1].get_payload(decode=True)
            assert isinstance(bundle, bytes)
            bundles.append(bundle)
            return 201, "7"

        settings = {
            "MAVEN_PORTAL": f"http://{self.serve(portal)}",
            "MAVEN_USER": "user",
            "MAVEN_PASSWORD": "password",
            "MAVEN_SIGNING_KEY": self.make_key(),
            "MAVEN_SIGNING_PASSPHRASE": "made-up",
        }
        run(PUBLISH, "maven", file, folder=self.folder, **settings)
        self.assertEqual(states, ["FAILED"])
        self.check_bundle(bundles[0])
        for password, reason in [("password", "the reason"), ("wrong", "wrong token"), ("", "MAVEN_PASSWORD")]:
            result = attempt(PUBLISH, "maven", file, folder=self.folder, **settings | {"MAVEN_PASSWORD": password})
            self.assertNotEqual(result.returncode, 0)
            self.assertIn(reason, result.stderr)

    def gpg(self, *arguments: str | Path) -> str:
        unattended = ["--batch", "--pinentry-mode", "loopback", "--passphrase", "made-up"]
        return run("gpg", "--homedir", self.folder, *unattended, *arguments, folder=self.folder)

    def make_key(self) -> str:
        self.addCleanup(run, "gpgconf", "--homedir", self.folder, "--kill", "gpg-agent", folder=self.folder)
        self.gpg("--quick-generate-key", "test@example.test", "ed25519")
        return self.gpg("--armor", "--export-secret-keys")

    def check_bundle(self, bundle: bytes) -> None:
        """Checks the files and the elements of the pom that Maven Central requires."""
        zipfile.ZipFile(io.BytesIO(bundle)).extractall(self.folder / "bundle")
        (path,) = (self.folder / "bundle").rglob("*.pom")
        pom = ElementTree.parse(path)
        for element in ["name", "description", "url", "licenses", "developers", "scm"]:
            self.assertIsNotNone(pom.find(f"{{*}}{element}"), element)
        group = pom.findtext("{*}groupId", "").replace(".", "/")
        stem = self.folder / f"bundle/{group}/switchboard-service/{VERSION}/switchboard-service-{VERSION}"
        for file in (Path(f"{stem}{end}") for end in [".pom", ".jar", "-sources.jar", "-javadoc.jar"]):
            self.gpg("--verify", f"{file}.asc", file)
            for name in ["md5", "sha1"]:
                digest = hashlib.new(name, file.read_bytes()).hexdigest()
                self.assertEqual(Path(f"{file}.{name}").read_text().strip(), digest)

    def test_the_tag_for_go_can_be_pushed_again_but_never_moves(self) -> None:
        def git(*arguments: str) -> str:
            return run("git", "-c", "user.name=Test", "-c", "user.email=t@example.test", *arguments, folder=self.folder)

        def release(message: str) -> None:
            git("commit", "--allow-empty", "--no-gpg-sign", "--message", message)
            git("tag", "--force", "--no-sign", "--message", message, "v1.2.3")

        git("init")
        git("init", "--bare", "origin.git")
        git("remote", "add", "origin", "./origin.git")
        release("first")
        tagged = f"{git('rev-parse', 'HEAD').strip()}\trefs/tags/clients/go/v1.2.3\n"
        for _ in range(2):
            run(PUBLISH, "go", "v1.2.3", folder=self.folder)
        release("second")
        self.assertNotEqual(attempt(PUBLISH, "go", "v1.2.3", folder=self.folder).returncode, 0)
        self.assertEqual(git("ls-remote", "origin"), tagged)


if __name__ == "__main__":
    unittest.main()
