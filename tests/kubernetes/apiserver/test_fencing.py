"""The recipe in docs/fencing.md that stops a former leader from modifying Kubernetes objects."""

import os
import shutil
import subprocess

from support.apiserver import ApiServer
from support.manual import block
from support.prerequisites import require


def test_documented_fencing_function_rejects_writes_with_stale_term(api: ApiServer, namespace: str) -> None:
    require(shutil.which("kubectl"), "no kubectl")
    function = block("fencing.md", "sh", "resourceVersion").replace("kubectl", f"kubectl -n {namespace}")
    environment = {**os.environ, "KUBECONFIG": str(api.kubeconfig)}

    def run(script: str) -> int:
        return subprocess.run(["bash", "-c", f"{function}\n{script}"], env=environment, check=False).returncode

    assert run(f"kubectl -n {namespace} create configmap till") == 0
    assert [run(f"write {term} 10") for term in (7, 7, 8)] == [0, 0, 0]
    assert run("write 7 20") != 0
    label = f"kubectl -n {namespace} label configmap till by=another"
    between = f'read() {{ builtin read "$@"; {label}; }}'
    assert run(f"{between}\nwrite 9 20") != 0, "the write must fail after a concurrent update"
    assert [run(f"write {2**53 - below} 30") == 0 for below in (1, 2)] == [True, False]
