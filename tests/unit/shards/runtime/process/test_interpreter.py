"""Telling whether a Python was built with optimizations, and which one ``make`` takes."""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
from pathlib import Path
from types import SimpleNamespace

import pytest

from quorate.shards.runtime.process import interpreter
from quorate.shards.runtime.process.interpreter import classify_build, is_preferred

ROOT = Path(__file__).parents[5]
USUAL = ("posix_prefix", "venv")


@pytest.mark.parametrize(
    ("settings", "schemes", "expected"),
    [
        ({"CONFIG_ARGS": "'--prefix=/opt/python' '--enable-shared'"}, USUAL, "not optimized"),
        ({"CONFIG_ARGS": "'--enable-optimizations' '--with-lto'"}, USUAL, "optimized"),
        ({"CONFIG_ARGS": "'--with-lto''--enable-optimizations''-oldincludedir=/usr'"}, USUAL, "optimized"),
        ({"CONFIG_ARGS": "'--enable-optimizations=yes'"}, USUAL, "optimized"),
        ({"CONFIG_ARGS": "'--enable-optimizations=no'"}, USUAL, "not optimized"),
        ({"CONFIG_ARGS": "'--with-lto'"}, USUAL, "not optimized"),
        ({"CONFIG_ARGS": "'--prefix=/opt'", "PY_CORE_CFLAGS": "-O3 -fprofile-use"}, USUAL, "optimized"),
        ({"CONFIG_ARGS": ""}, USUAL, "not optimized"),
        ({"CONFIG_ARGS": "'--enable-shared'"}, ("deb_system", *USUAL), "optimized"),
        ({"CONFIG_ARGS": "'--with-pydebug'", "Py_DEBUG": 1}, ("deb_system", *USUAL), "not optimized"),
        ({}, USUAL, "unknown"),
    ],
)
def test_the_settings_of_a_build_tell_whether_it_is_optimized(settings, schemes, expected):
    assert classify_build(settings, schemes) == expected


def test_the_file_run_alone_tells_make_whether_to_prefer_this_python():
    done = subprocess.run([sys.executable, "-I", ROOT / "shards/runtime/process/interpreter.py"], check=False)
    assert done.returncode == (0 if is_preferred() else 1)


@pytest.mark.parametrize(("minor", "expected"), [(10, False), (14, True), (15, False)])
def test_only_a_python_that_can_run_a_node_is_preferred(minor, expected, monkeypatch):
    monkeypatch.setattr(interpreter, "detect_optimization", lambda: interpreter.OPTIMIZED)
    has_headers = is_preferred()
    monkeypatch.setattr(interpreter, "sys", SimpleNamespace(version_info=(3, minor, 0)))
    assert is_preferred() == (expected and has_headers)


def python(folder: Path, name: str, *, is_optimized: bool) -> Path:
    """A program that answers the Makefile's two questions like a Python of that kind."""
    folder.mkdir(exist_ok=True)
    (folder / name).write_text(f'#!/bin/sh\ntest "$1" = -c || exit {int(not is_optimized)}\n')
    (folder / name).chmod(0o755)
    return folder / name


def chosen(tmp_path: Path, *folders: Path, arguments: tuple[str, ...] = ()) -> str:
    """The Python with which ``make`` would create a virtual environment, if the PATH had only these."""
    make = shutil.which("make")
    assert make is not None, "the tests need make"
    done = subprocess.run(
        [make, "--dry-run", f"VENV={tmp_path}/venv", "SOURCES=", *arguments, f"{tmp_path}/venv/bin/python"],
        env={"PATH": os.pathsep.join(map(str, folders))},
        cwd=ROOT,
        check=True,
        capture_output=True,
        text=True,
    )
    return done.stdout.splitlines()[-1].partition(" -m venv")[0]


def test_make_prefers_an_optimized_python_that_another_one_hides(tmp_path):
    first = python(tmp_path / "a", "python3.14", is_optimized=False)
    hidden = python(tmp_path / "b", "python3.14", is_optimized=True)
    assert chosen(tmp_path, first.parent, hidden.parent) == str(hidden)


def test_make_takes_a_python_without_optimizations_if_there_is_no_other(tmp_path):
    only = python(tmp_path / "a", "python3", is_optimized=False)
    assert chosen(tmp_path, only.parent) == "python3"


def test_make_takes_the_python_that_is_named(tmp_path):
    optimized = python(tmp_path / "a", "python3.14", is_optimized=True)
    assert chosen(tmp_path, optimized.parent, arguments=("PYTHON=python3.13",)) == "python3.13"
