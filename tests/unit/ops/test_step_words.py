"""The words of a step of ``quorate transact``."""

from __future__ import annotations

import json
import re
import shlex

import pytest
from hypothesis import given
from hypothesis import strategies as st

from quorate.ops.cli.step_words import split_step

TEXTS = st.text(" \t\n\\'\"a#=,:$é[]{}", max_size=6)
VALUES = st.recursive(
    st.none() | st.integers() | TEXTS,
    lambda inner: st.lists(inner) | st.dictionaries(TEXTS, inner),
    max_leaves=4,
)


@given(st.lists(VALUES) | st.dictionaries(TEXTS, VALUES), st.sampled_from([None, 1]))
def test_json_is_one_word_as_it_was_typed(value: object, indent: int | None) -> None:
    typed = json.dumps(value, indent=indent)
    words = ["put", typed, typed, f"--if-value={typed}", "--text"]
    assert split_step(" ".join(words)) == words


@given(st.text(" \t\n\\'\"a#=,:$é", max_size=12).filter(lambda text: not re.search(r"\\\w", text)))
def test_a_step_without_brackets_is_split_as_in_a_shell(text: str) -> None:
    try:
        words = shlex.split(text)
    except ValueError:
        with pytest.raises(ValueError, match=r"closing quotation|follows the backslash"):
            split_step(text)
    else:
        assert split_step(text) == words


def test_a_backslash_that_would_be_dropped_before_a_letter_is_refused():
    assert split_step(r"""'C:\a' "C:\b" a\ b ["\n"]""") == [r"C:\a", r"C:\b", "a b", r'["\n"]']
    with pytest.raises(ValueError, match=r"C:\\temp\\new would be read as C:tempnew"):
        split_step(r"C:\temp\new")


@given(st.lists(TEXTS))
def test_words_that_are_quoted_for_a_shell_stay_as_they_are(words: list[str]) -> None:
    assert split_step(shlex.join(words)) == words


@pytest.mark.parametrize(
    "text",
    [
        r"{\"age\":3}",
        r"{\"age\":\ 3} 'x'",
        """['"a b"']""",
        """{'"a"':1}""",
        '[INFO]" started"',
        '{user}:"a b"',
        "{age:3}",
        "[1,2]x",
        "[ 'a b'",
        "[a b] 'c'",
        '"{\\"a\\": 1}"',
        "{ }x",
    ],
)
def test_brackets_whose_quotes_are_for_a_shell_are_split_as_there(text: str) -> None:
    assert split_step(text) == shlex.split(text)


@pytest.mark.parametrize(
    "text",
    [
        '{"age":3',
        '{"age":3,}',
        "{'age':3}",
        "['1']",
        '{ "a": 1 "b": 2 }',
        '{"a":1}x',
        '[[1], "a",]',
        '{age: "x"}',
        '--if-value={"a":True}',
        '{"a":1}}',
        '{"a',
    ],
)
def test_invalid_json_is_refused_rather_than_stripped_of_its_quotes(text: str) -> None:
    with pytest.raises(ValueError, match=r"the JSON is not valid \(.* at character \d+\)"):
        split_step(f"map put users bob {text}")


def test_json_that_is_nested_too_deeply_is_refused() -> None:
    with pytest.raises(ValueError, match="nested too deeply"):
        split_step("[" * 200_000)


@pytest.mark.parametrize("text", ["set remove tags summer # winter stays", "queue offer mails a\t## to all"])
def test_a_comment_after_a_step_is_refused_in_a_file(text):
    with pytest.raises(ValueError, match="a line of its own"):
        split_step(text, is_line=True)


@pytest.mark.parametrize(
    "text", ["set add tags #tag c#", "set add tags '#' a", "map put m k #", "a 'b # c' d"]
)
def test_other_hash_signs_in_a_file_are_data(text):
    assert split_step(text, is_line=True) == shlex.split(text)
