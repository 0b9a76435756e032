"""Builds the Java client and programs that use it, once for each state of their sources."""

from __future__ import annotations

import fcntl
import hashlib
import os
import shutil
import subprocess

import pytest

from tests.helpers.devprocess import ROOT

PROJECT = ROOT / "router" / "languages" / "java"
BUILD = ROOT / "build" / "java"
FLAGS = ("-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC")
needs_java = pytest.mark.skipif(not all(map(shutil.which, ("mvn", "javac"))), reason="needs a JDK and Maven")


def maven(*arguments, project=PROJECT):
    env = {**os.environ, "MAVEN_OPTS": " ".join((os.environ.get("MAVEN_OPTS", ""), *FLAGS))}
    subprocess.run(["mvn", "-B", "-q", *arguments], cwd=project, env=env, check=True)


def _once(sources, key, build):
    digest = hashlib.sha256(b"\0".join((key.encode(), *(one.read_bytes() for one in sources))))
    folder = BUILD / digest.hexdigest()[:16]
    folder.mkdir(parents=True, exist_ok=True)
    with (folder / "lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not (folder / "done").exists():
            build(folder)
            (folder / "done").touch()
    return folder


def _compiled(sources, path):
    command = ["javac", *(f"-J{flag}" for flag in FLAGS), "-proc:none", "-encoding", "UTF-8", "-cp", path]
    folder = _once(sources, path, lambda out: subprocess.run([*command, "-d", out, *sources], check=True))
    return f"{folder}{os.pathsep}{path}"


def class_path(*sources, project=PROJECT):
    """Has the client, its dependencies, and the classes of these files."""
    listed = _once(
        [project / "pom.xml"],
        "",
        lambda out: maven("dependency:build-classpath", f"-Dmdep.outputFile={out / 'jars'}", project=project),
    )
    client = _compiled(sorted((project / "src").rglob("*.java")), (listed / "jars").read_text())
    return _compiled(sources, client) if sources else client


def java(main, *sources, project=PROJECT):
    """The command that runs the class in the file ``main``, with assertions."""
    return ["java", *FLAGS, "-ea", "-cp", class_path(main, *sources, project=project), main.stem]
