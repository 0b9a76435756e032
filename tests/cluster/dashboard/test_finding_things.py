"""A user finds things in the dashboard: by keyboard, on a phone, by a search, and while nodes are down."""

from __future__ import annotations

import json

import pytest

import quorate.blocking
from tests.helpers.waiting import wait_until

pytestmark = [pytest.mark.cluster, pytest.mark.long("scenarios")]
TAB, ENTER = "\ue004", "\ue007"
PAGES = ("", "nodes", "groups", "slots", "waiting", "queues", "primitives", "sessions", "slow", "events")
LONG_NAMES = ("celery/queue/mails-high", "celery/queue/mails-low")
ROWS = (
    "[...document.querySelectorAll('tbody tr')].map((row) => [...row.cells].map((cell) => cell.textContent))"
)


def visit(window, cluster, address, width=1280):
    window.show(width)
    window.open("about:blank")
    window.open(f"http://127.0.0.1:{cluster.port + 5}/#/{address}")
    window.wait("return document.querySelector('nav') && !document.body.innerText.includes('Asking')")


def click(window, selector):
    window.wait(f"return document.querySelector({json.dumps(selector)}) !== null")
    window.run("document.querySelector(arguments[0]).click()", selector)


def search(window, words):
    window.run("document.querySelector('input[type=search]').focus()")
    window.press(*words)


def wait_for_names(window, *names):
    window.wait(f"return JSON.stringify({ROWS}.map(([name]) => name).sort()) === '{compact(sorted(names))}'")


def compact(value):
    return json.dumps(value, separators=(",", ":"))


@pytest.fixture(scope="module")
def client(shared_cluster):
    with quorate.blocking.connect(shared_cluster.url(), name="Billing-Worker") as client:
        for name in (*LONG_NAMES, "Invoices"):
            client.work_queue(name).submit("task")
        client.work_queue("mails", namespace="shop").submit_many(["task"] * 1200)
        mails = client.work_queue("mails", attempts=1)
        mails.submit_many(["task"] * 130)
        for number in range(130):
            mails.take().fail(error="new error" if number == 129 else "old error")
        with client.lock("press"):
            yield client


@pytest.fixture
def go(window, shared_cluster, client):
    return lambda address, width=1280: visit(window, shared_cluster, address, width)


@pytest.mark.parametrize("page", ["queues", "primitives", "groups", "slots", "sessions"])
def test_a_link_in_a_table_shows_that_it_has_the_focus(window, go, page):
    go(page)
    wait_until(lambda: window.press(TAB) or window.run("return document.activeElement.matches('tbody a')"))
    has_ring = """const link = document.activeElement, row = link.closest('tr.linked');
        const style = getComputedStyle(link, row ? '::after' : null);
        return style.outlineStyle === 'solid' && parseFloat(style.outlineWidth) >= 2"""
    assert window.run(has_ring)


def test_the_link_that_skips_to_the_content_stays_on_each_page(window, go):
    for page in PAGES:
        go(page)
        window.press(TAB, ENTER)
        assert window.run("return [location.hash, document.activeElement.id]") == [f"#/{page}", "content"]


@pytest.mark.parametrize("width", [320, 390, 700, 900])
def test_no_table_hides_a_part_of_a_name_or_a_count(window, go, width):
    cut = """return [...document.querySelectorAll('.scroll, td, tbody th, tbody bdi')]
        .filter((one) => one.scrollWidth > one.clientWidth + 1 || one.scrollHeight > one.clientHeight + 1)
        .map((one) => one.textContent)"""
    for page in ("", "groups", "groups/1", "primitives", "sessions", "queues//mails", "queues"):
        go(page, width)
        assert window.run(cut) == [], page
        assert window.run("return document.documentElement.scrollWidth") <= width, page
    assert [
        words for words in (*LONG_NAMES, "shop", "default", "130", "1,200") if words not in window.text()
    ] == []


def test_a_filter_applies_only_while_it_is_shown(window, go):
    go("primitives")
    window.run("document.querySelector('select').focus()")
    window.press(*"lock")
    wait_for_names(window, "press")
    for way_back in ("history.back()", "document.querySelector('.back').click()"):
        click(window, "tbody a")
        window.wait_for("Held by")
        window.run(way_back)
        window.wait("return document.querySelector('select')?.value === 'lock'")
        wait_for_names(window, "press")
    click(window, "nav [aria-current]")
    window.wait("return document.querySelector('select')?.value === ''")
    search(window, "mails")
    wait_for_names(window, "mails", *LONG_NAMES)


@pytest.mark.parametrize(
    ("page", "words"), [("queues", "mails-h"), ("primitives", "pre"), ("sessions", "bill"), ("groups", "3")]
)
def test_a_search_survives_a_reload_and_the_way_back(window, go, page, words):
    go(page)
    search(window, words)
    window.wait(f"return location.hash === '#/{page}?part={words}' && {ROWS}.length > 0")
    click(window, "tbody a")
    window.wait("return document.querySelector('.back') !== null")
    window.reload()
    window.run("history.back()")
    window.wait(f"return document.querySelector('input')?.value === '{words}'")


@pytest.mark.parametrize(
    ("address", "names"),
    [
        ("queues?part=invoices", ["Invoices"]),
        ("queues?part=default", ["Invoices", "mails", *LONG_NAMES]),
        ("queues?part=SHOP", ["mails"]),
        ("primitives?part=+invoices", ["Invoices"]),
    ],
)
def test_a_search_finds_what_the_list_shows_in_any_case(window, go, address, names):
    go(address)
    wait_for_names(window, *names)


def test_a_session_is_found_by_its_name_and_by_the_id_that_lists_show(window, go, client):
    for part in ("billing-worker", client.session.id[:8], client.session.id):
        go(f"sessions?part={part}")
        assert "Billing-Worker" in window.text(), part
    go(f"sessions/{window.run("return document.querySelector('.who .id').textContent")}")
    assert "Billing-Worker" in window.text() and "press" in window.text()


def test_rows_have_the_order_that_the_arrow_shows(window, go, client):
    growing = client.work_queue("growing", namespace="sorted")
    growing.submit("task")
    client.work_queue("steady", namespace="sorted").submit_many(["task"] * 2)
    go("queues?part=sorted")
    click(window, "th:nth-child(3) .sort")
    window.wait(f"return {ROWS}[0][0] === 'steady'")
    click(window, "nav a[href='#/nodes']")
    growing.submit_many(["task"] * 2)
    window.run("history.back()")
    window.wait(f"return {ROWS}.length === 2")
    assert window.run(f"return {ROWS}[0][0]") == "growing"
    client.delete_namespace("sorted")


def test_the_newest_dead_letter_comes_first(window, go):
    go("queues//mails")
    rows = window.run(f"return {ROWS}")
    assert [row[1] for row in rows] == ["new error"] + ["old error"] * 99
    assert "the 100 newest tasks of 130" in window.text()


def test_a_dead_letter_says_that_it_timed_out(window, go, client):
    slow = client.work_queue("slow", namespace="late", attempts=1)
    slow.submit("task")
    slow.take(limit=0.05)
    wait_until(lambda: slow.stats().dead == 1)
    go("queues/late/slow")
    assert window.run(f"return {ROWS}[0][1]") == "timed out"
    client.delete_namespace("late")


@pytest.mark.parametrize("address", ["primitives//100%", "%", "nothing", "constructor"])
def test_a_wrong_address_gets_a_message_and_the_menu(window, go, address):
    go(address)
    assert "There is no page" in window.text() and "Overview" in window.text()


def test_an_empty_namespace_offers_the_others(window, cluster):
    with quorate.blocking.connect(cluster.url(), namespace="shop") as client:
        client.map("prices").put("tea", 3)
    visit(window, cluster, "primitives")
    window.wait_for("Other namespaces: shop")
    assert "no primitives yet" not in window.text()
    click(window, ".empty a")
    wait_for_names(window, "prices")
    window.wait("return document.querySelectorAll('select')[1].value === 'shop'")


def test_nodes_that_are_down_are_not_shown_as_healthy_or_as_empty(window, cluster):
    with quorate.blocking.connect(cluster.url()) as client:
        client.work_queue("mails").submit("task")
    visit(window, cluster, "groups/1")
    cluster.kill("n3")
    window.wait(f"""return {ROWS}.some((row) => row.join() === 'n3 down,\u2013,\u2013')
        && {ROWS}.some((row) => row[1] === 'leader')""")
    click(window, ".heading button:enabled")
    choices = window.run(
        "return [...document.querySelectorAll('dialog label')].map((one) => one.textContent)"
    )
    assert len(choices) == 1 and "n3" not in choices[0]

    cluster.kill("n2")
    window.wait_for("no leader")
    for page in ("queues", "primitives", "sessions", "waiting"):
        visit(window, cluster, page)
        assert window.run("return document.querySelector('.problem') !== null") or page == "waiting"
        assert "unknown" in window.text() or page in ("primitives", "sessions")
        assert not any(words in window.text() for words in ("There are no", "No client", "No session")), page
