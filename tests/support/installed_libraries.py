"""A new project that installs a library as docs/libraries.md says, and runs the page's first program."""

import os
import re
import shutil
import signal
import subprocess
import tempfile
from contextlib import ExitStack
from pathlib import Path

from leaderlease import blocking
from support.manual import block, blocks
from support.prerequisites import require
from support.processes import Quorum
from support.program import Program
from support.sidecars import Sidecars
from support.waiting import until

LANGUAGES = ("node", "go", "java")
ALTERNATIVE = re.compile(r"(?m)^(.*?) +# or: (.*)$")
"""A command for a clone, and the one that replaces it for a release."""
POM = """<project>
  <modelVersion>4.0.0</modelVersion>
  <groupId>example</groupId>
  <artifactId>app</artifactId>
  <version>1</version>
  <dependencies>{dependency}</dependencies>
</project>
"""


def check_installation(language: str, page: Path, variable: str, origin: Path) -> None:
    """Follow ``page`` outside the checkout, with ``origin`` as the variable ``LEADERLEASE`` or ``RELEASE``."""
    with tempfile.TemporaryDirectory(dir="/tmp") as folder:
        Application(Path(folder), page, variable, origin).check(language)


class Application:
    """A project with its own copy of the clone or the release, and its own repository for Maven."""

    def __init__(self, folder: Path, page: Path, variable: str, origin: Path) -> None:
        self.folder, self.page = folder, page
        self.project = folder / "my app"
        self.project.mkdir()
        self.is_from_release = variable == "RELEASE"
        self.origin = shutil.copytree(origin, folder / "my download")
        self.repository = folder / "m2"
        self.variables = os.environ | {
            variable: str(self.origin),
            # Go and npm fail if they need a registry. Maven only reads the user's repository, for its plugins.
            "GOPROXY": "off",
            "npm_config_offline": "true",
            "npm_config_cache": str(folder / "npm"),
            "MAVEN_ARGS": f"{os.environ.get('MAVEN_ARGS', '')} --batch-mode --quiet "
            f"-Dmaven.repo.local={self.repository} -Dmaven.repo.local.tail={Path.home()}/.m2/repository",
        }

    def shell(self, script: str) -> None:
        command = ["bash", "-euc", script]
        subprocess.run(command, cwd=self.project, env=self.variables, stdin=subprocess.DEVNULL, check=True)

    def install(self, language: str) -> None:
        """Run the page's commands. Then remove what the build of an image would not see."""
        commands = block(self.page, "sh", f"/clients/{language}")
        self.shell(ALTERNATIVE.sub(r"\2" if self.is_from_release else r"\1", commands))
        shutil.rmtree(self.origin)
        self.project = self.project.rename(self.folder / "build context")

    def write(self, file: str, language: str) -> None:
        (self.project / file).write_text(blocks(self.page, language)[0])

    def build_go(self) -> list[str]:
        require(shutil.which("go"), "no Go")
        self.shell("go mod init example.com/app")
        self.install("go")
        self.write("main.go", "go")
        self.shell("go mod tidy && go mod download && go mod vendor && go build -buildvcs=false -o app .")
        assert (self.project / "vendor/leaderlease.dev/leaderlease/LICENSE").exists()
        return ["./app"]

    def build_node(self) -> list[str]:
        require(shutil.which("npm"), "no Node.js")
        (self.project / "package.json").write_text("{}")
        self.install("node")
        self.write("app.mjs", "js")
        self.shell('npm install && rm -r node_modules "$npm_config_cache" && npm ci')
        installed = self.project / "node_modules/leaderlease"
        assert {path.name for path in installed.iterdir()} == {"LICENSE", "package.json", "src"}
        return ["node", "app.mjs"]

    def build_java(self) -> list[str]:
        require(shutil.which("mvn"), "no Maven")
        dependency = block(self.page, "xml", "dev.leaderlease")
        self.install("java")
        (version,) = re.findall("<version>(.*)</version>", dependency)
        jar = self.repository / f"dev/leaderlease/leaderlease/{version}/leaderlease-{version}.jar"
        assert jar.exists(), "Maven would look for the library in a registry"
        (self.project / "pom.xml").write_text(POM.format(dependency=dependency))
        self.write("App.java", "java")
        self.shell("mvn org.apache.maven.plugins:maven-dependency-plugin:3.11.0:copy-dependencies")
        self.shell(f"jar --extract --file '{jar}' META-INF/LICENSE && test -s META-INF/LICENSE")
        self.shell("javac -cp 'target/dependency/*' App.java")
        return ["java", "-cp", ".:target/dependency/*", "App"]

    def check(self, language: str) -> None:
        """Build the program, and check that it leads beside a real sidecar, and ends at SIGTERM without an error."""
        command = getattr(self, f"build_{language}")()
        with ExitStack() as stack:
            quorum = stack.enter_context(Quorum(self.folder / "quorum", 1))
            with blocking.connect(quorum.endpoints) as client:
                client.declare("test/billing", duration="10m")
            sidecars = Sidecars(self.folder, quorum.endpoints)
            stack.callback(sidecars.close)
            sidecar = sidecars.start("pod", "billing")

            program = Program(language, self.folder / "app.log")
            stack.callback(lambda: print(program.output))
            stack.callback(program.kill)
            program.launch(command, os.environ | {"LEADERLEASE_URL": f"http://127.0.0.1:{sidecar.port}"}, self.project)
            until("the program works", lambda: "working in term" in program.output or not program.is_running)
            assert program.is_running
            assert program.stop() == (128 + signal.SIGTERM if language == "java" else 0)  # as every JVM does
            assert not re.search("(?i)error|exception|panic", program.output)
            until("the lease is released", lambda: not sidecar.is_leader())
