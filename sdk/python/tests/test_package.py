"""What users install."""

import os
import re
import subprocess
import sys
import tarfile
import zipfile
from importlib.metadata import distributions
from pathlib import Path

import pytest
from packaging.version import Version

import rollcall_client

HOME = Path(__file__).parents[1]
REPOSITORY = HOME.parents[1]
VERSION = rollcall_client.__version__

pytest.importorskip("hatchling")


def python(*arguments: str, path: Path | None = None) -> str:
    """Runs the interpreter of the tests, which has the packages that a build needs."""
    variables = {name: value for name, value in os.environ.items() if name != "PYTHONPATH"}
    if path is not None:
        variables["PYTHONPATH"] = str(path)
    done = subprocess.run([sys.executable, *arguments], cwd=HOME, env=variables, capture_output=True, text=True)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


def repository_of_the_package(directory: Path) -> str:
    """Creates a repository with only the package, at its usual place, because cloning the whole one takes seconds."""
    archive = directory.with_suffix(".zip")
    git(REPOSITORY, "archive", "--output", str(archive), "HEAD", ".gitignore", "sdk/python")
    with zipfile.ZipFile(archive) as files:
        files.extractall(directory)
    git(directory, "init", "--quiet")
    git(directory, "add", "--all")
    author = ("-c", "user.name=a", "-c", "user.email=a@example.com", "-c", "commit.gpgsign=false")
    git(directory, *author, "commit", "--quiet", "--no-verify", "--message", "Add the package")
    # After `name @`, pip wants a host.
    return directory.as_uri().replace("file://", "file://localhost")


def git(repository: Path, *arguments: str) -> None:
    subprocess.run(["git", "-C", str(repository), *arguments], check=True)


def test_wheel_and_sdist_have_what_they_need(tmp_path: Path) -> None:
    python("-m", "hatchling", "build", "-d", str(tmp_path))
    name = f"rollcall_client-{Version(VERSION)}"
    assert {file.name for file in tmp_path.iterdir()} == {f"{name}-py3-none-any.whl", f"{name}.tar.gz"}
    with zipfile.ZipFile(tmp_path / f"{name}-py3-none-any.whl") as wheel:
        files = wheel.namelist()
        assert wheel.read(f"{name}.dist-info/licenses/LICENSE") == (REPOSITORY / "LICENSE").read_bytes()
        assert not re.findall(rb"\]\((?!https://)", wheel.read(f"{name}.dist-info/METADATA")), "a relative link"
    assert "rollcall_client/py.typed" in files
    assert {file.split("/")[0] for file in files} == {"rollcall_client", f"{name}.dist-info"}
    with tarfile.open(tmp_path / f"{name}.tar.gz") as sdist:
        assert {f"{name}/pyproject.toml", f"{name}/docs/find.md"} <= set(sdist.getnames())


def test_package_installs_from_a_repository(tmp_path: Path) -> None:
    if not (REPOSITORY / ".git").exists():
        pytest.skip("this is no checkout")
    # The tests have no network, so the packages that a build needs come from here.
    offline = ("--no-index", "--no-deps", "--no-build-isolation")
    repository, packages = repository_of_the_package(tmp_path / "repository"), tmp_path / "packages"
    url = f"rollcall-client[signing] @ git+{repository}#subdirectory=sdk/python"
    python("-m", "pip", "install", "--quiet", *offline, "--target", str(packages), url)
    installed = python("-c", "import rollcall_client; print(rollcall_client.__file__)", path=packages)
    assert Path(installed.strip()).parent == packages / "rollcall_client"
    (package,) = distributions(path=[str(packages)])
    needed = [requirement for requirement in package.requires or () if "extra ==" not in requirement]
    assert (package.name, len(needed), needed[0][:6]) == ("rollcall-client", 1, "httpx2")
