"""The public face: everything it names is there, nothing is loaded before it is used, and a user's module
that hides one of ours is named."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

import pytest

import quorate
from tests.helpers.waiting import GUARD_S

ROOT = Path(__file__).resolve().parents[3]


def run(code: str, folder: Path) -> subprocess.CompletedProcess[str]:
    """Runs ``code`` as a program in ``folder``, which comes first on its path. An editable installation finds
    our modules by other ways, so that way is closed."""
    program = folder / "program.py"
    program.write_text(
        f"import sys\nsys.path.append({str(ROOT)!r})\n"
        f"sys.meta_path[:] = [finder for finder in sys.meta_path if 'ditable' not in repr(finder)]\n{code}"
    )
    return subprocess.run(
        [sys.executable, str(program)],
        capture_output=True,
        text=True,
        timeout=GUARD_S,
        check=False,
        cwd=folder,
    )


@pytest.mark.parametrize("name", quorate.__all__)
def test_every_public_name_is_there(name: str) -> None:
    assert getattr(quorate, name) is not None
    assert name in dir(quorate)


def test_an_unknown_name_is_an_attribute_error() -> None:
    with pytest.raises(AttributeError, match="nothing"):
        quorate.nothing  # noqa: B018  # tests the access itself


def test_a_client_loads_neither_the_store_nor_the_node(tmp_path: Path) -> None:
    done = run(
        "import quorate\n"
        "assert 'quorate.router' not in sys.modules and 'trio' not in sys.modules\n"
        "quorate.connect('quorate://localhost')\n"
        "ours = {f'quorate.{name}' for name in ('shards', 'raftgroup', 'bench', 'ops')}\n"
        "wrong = (ours | {'rocksdict', 'structlog'}) & set(sys.modules)\n"
        "assert not wrong, wrong\n",
        tmp_path,
    )
    assert done.returncode == 0, done.stderr


@pytest.mark.parametrize("own", ["router.py", "primitives.py", "router/__init__.py"])
def test_a_program_may_have_modules_with_the_names_of_our_folders(own: str, tmp_path: Path) -> None:
    (tmp_path / own).parent.mkdir(exist_ok=True)
    (tmp_path / own).write_text("mine = True\n")
    name = own.removesuffix("/__init__.py").removesuffix(".py")
    program = f"import quorate, {name}\nassert {name}.mine\nquorate.connect('quorate://localhost')\n"
    done = run(program, tmp_path)
    assert (done.returncode, done.stderr) == (0, "")
