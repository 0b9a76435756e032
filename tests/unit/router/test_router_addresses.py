"""Cluster URLs and addresses: parsing, and one clear error for each invalid one."""

from __future__ import annotations

import pytest

import quorate
from quorate.router.addresses import ClusterUrl, parse_url, split_address


@pytest.mark.parametrize(
    ("url", "addresses", "namespace"),
    [
        ("quorate://127.0.0.1:7400", ("127.0.0.1:7400",), ""),
        ("quorate://127.0.0.1:7400/", ("127.0.0.1:7400",), ""),
        ("quorate://localhost", ("localhost:7400",), ""),
        ("quorate://a:1,b:2,a:1/team", ("a:1", "b:2"), "team"),
        ("quorate://[::1]:7401/a%20b", ("[::1]:7401",), "a b"),
        ("quorate://a:1/a/b%2Fc#d+%zz/", ("a:1",), "a/b/c#d+%zz"),  # As in the tests of Go and Java.
    ],
)
def test_a_url_is_parsed(url: str, addresses: tuple[str, ...], namespace: str) -> None:
    assert parse_url(url) == ClusterUrl(addresses, namespace)


@pytest.mark.parametrize(
    ("url", "text"),
    [
        ("", "must begin with quorate://"),
        ("localhost:7400", "must begin with quorate://"),
        ("http://localhost:7400", "must begin with quorate://"),
        ("quorate:localhost", "must begin with quorate://"),
        ("quorate://", "no host"),
        ("quorate:///space", "no host"),
        ("quorate://a:1,,b:2", "no host"),
        ("quorate://:7400", "host:port"),
        ("quorate://a:port", "host:port"),
        ("quorate://a:99999", "host:port"),
        ("quorate://a:0", "host:port"),
        ("quorate://a:", "has no port after the colon"),
        ("quorate://a:1/%00", "control character"),
        ("quorate://a:1/" + "x" * 600, "at most 512"),
        ("quorate://a:1#part", "'#'"),
        ("quorate://a:1/?colour=red", "unknown option 'colour'"),
        ("quorate://a:1/?nonsense", "options are not of the form"),
        ("quorate://a:1/?ca=ca.crt", "'ca' needs TLS: begin the URL with quorates://"),
        ("quorates://a:1/?ca=/none/ca.crt", "cannot read /none/ca.crt"),
        ("quorate://me:secret@a:1/", "cannot have a user or a password: pass token=, or set QUORATE_TOKEN"),
        ("quorates://a:1/?token_file=t", "cannot have the option 'token_file': pass token="),
        ("quorate://" + ",".join(f"a:{port}" for port in range(1, 100)), "at most 64"),
        ("quorate://[::1", "not a URL"),
    ],
)
def test_an_invalid_url_raises_one_clear_error(url: str, text: str) -> None:
    with pytest.raises(ValueError, match=text) as caught:
        quorate.connect(url)
    assert "\n" not in str(caught.value)


def test_a_url_that_is_not_a_string_raises_type_error() -> None:
    with pytest.raises(TypeError):
        parse_url(7400)  # type: ignore[arg-type]


def test_the_default_url_comes_from_the_environment(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delenv("QUORATE_URL", raising=False)
    with pytest.raises(ValueError, match="QUORATE_URL"):
        quorate.connect()
    monkeypatch.setenv("QUORATE_URL", "nonsense")
    with pytest.raises(ValueError, match="nonsense"):
        quorate.connect()


def test_addresses_are_split_into_host_and_port() -> None:
    assert split_address("[::1]:7400") == ("::1", 7400)
    assert split_address("host:1") == ("host", 1)
    with pytest.raises(ValueError, match="host:port"):
        split_address("host")


def test_a_refused_url_does_not_show_its_password() -> None:
    with pytest.raises(ValueError, match="a user or a password") as caught:
        parse_url("quorate://alice:hunter2@127.0.0.1:7400")
    assert "hunter2" not in str(caught.value)
