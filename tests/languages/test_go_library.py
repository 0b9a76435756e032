"""Go cannot download the module ``quorate``, so the users of a library that imports it say where it is."""

import subprocess

import pytest

from tests.helpers.devprocess import ROOT
from tests.languages.histories.programs import needs_go

pytestmark = [needs_go, pytest.mark.long("languages")]
REPLACE = f"quorate={ROOT / 'router' / 'languages' / 'go'}"
LIBRARY = 'package reports\n\nimport "quorate"\n\nconst State = quorate.Connected\n'
PROGRAM = """package main

import "fmt"
import "example.com/reports"

func main() { fmt.Println(reports.State) }
"""


def go(folder, *arguments):
    done = subprocess.run(["go", *arguments], cwd=folder, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr
    return done.stdout


def module(folder, name, source, replace):
    folder.mkdir()
    (folder / "source.go").write_text(source)
    go(folder, "mod", "init", name)
    go(folder, "mod", "edit", "-replace", replace)
    return folder


def test_the_user_of_a_library_needs_only_the_same_replace_directive(tmp_path):
    library = module(tmp_path / "reports", "example.com/reports", LIBRARY, REPLACE)
    go(library, "mod", "tidy")
    shop = module(tmp_path / "shop", "shop", PROGRAM, f"example.com/reports={library}")
    error = 'quorate: malformed module path "quorate": missing dot in first path element'
    with pytest.raises(AssertionError, match=error):
        go(shop, "mod", "tidy")

    go(shop, "mod", "edit", "-replace", REPLACE)
    go(shop, "mod", "tidy")
    assert go(shop, "run", ".") == "connected\n"
