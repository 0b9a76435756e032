"""The dashboard in a real browser, with real nodes."""

from __future__ import annotations

import json
from pathlib import Path

import pytest
import trio

import quorate.blocking
from quorate.bench.harness.nodes.cluster import NAMES
from quorate.ops.nodes.issuing import create_ca, create_client, create_node
from quorate.primitives.levels import LEVEL
from quorate.primitives.version import VERSION
from tests.cluster.dashboard.httpsrelay import relay
from tests.helpers.browser import Browser
from tests.helpers.devprocess import free_port
from tests.helpers.devprocess import quorate as quorate_command
from tests.helpers.nodeprocess import Cluster, a_cluster

pytestmark = [pytest.mark.cluster, pytest.mark.long("scenarios")]
EVIL = "<img src=x onerror=document.title='evil'>\u202e" + "long-" * 30
ENTER, BACKSPACE = "\ue007", "\ue003"


def test_the_dashboard_shows_a_cluster_and_its_failures_and_moves_leaders(
    window: Browser, cluster: Cluster
) -> None:
    own = f"http://127.0.0.1:{cluster.port + 5}/"
    with quorate.blocking.connect(cluster.url(), name=EVIL) as holder, holder.lock(EVIL):
        window.show(1280)
        window.open(own)
        window.wait_for("3 of 3 nodes answer")
        window.wait_for("5 of 5 groups have a leader")

        # Hostile names are text.
        window.run("location.hash = '#/primitives'")
        window.wait_for("<img src=x onerror=document.title='evil'>\\u202elong-")
        window.run("document.querySelector('tbody a').click()")
        window.wait_for("Held by")
        window.wait_for("<img src=x onerror")
        assert window.run("return document.querySelectorAll('img').length") == 0
        assert window.run("return document.title") != "evil"

        # The user filters each list by typing, and opens a session by clicking its row.
        for page, nothing in (("primitives", "No name matches."), ("sessions", "No session matches.")):
            window.run("location.hash = arguments[0]", f"#/{page}")
            window.wait(f"return document.querySelector('h1').innerText.toLowerCase() === '{page}'")
            window.run("document.querySelector('input[type=search]').focus()")
            window.press(*"zz")
            window.wait_for(nothing)
            window.press(BACKSPACE, BACKSPACE)
            window.wait("return document.querySelector('tbody a') !== null")
        window.run("document.querySelector('tbody a').click()")
        window.wait_for("Holds and waits for")

        # A leader moves after a confirmation, by keyboard alone.
        window.run("location.hash = '#/groups/1'")
        window.wait("return document.querySelector('.heading button:enabled') !== null")
        window.run("document.querySelector('.heading button').focus()")
        window.press(ENTER)
        window.wait_for("leads the group now")
        window.press(" ")
        window.wait("return document.querySelector('dialog input:checked') !== null")
        window.press(ENTER)
        window.wait_for("leads group 1.")
        window.press(ENTER)

        # Narrow pages have no need to be moved sideways.
        window.show(320, dark=True)
        for page in (
            "",
            "nodes",
            "groups",
            "slots",
            "waiting",
            "queues",
            "primitives",
            "sessions",
            "slow",
            "events",
        ):
            window.run("location.hash = arguments[0]", f"#/{page}")
            window.wait("return document.querySelector('main .page').children.length > 0")
            assert window.run("return document.documentElement.scrollWidth") <= 320, page

        window.show(1280)
        window.run("location.hash = '#/nodes'")
        for words in (f"The cluster uses feature level {LEVEL}.", VERSION, "Max level"):
            window.wait_for(words)

        # The page reports a dead node.
        window.run("location.hash = '#/'")
        window.wait_for("3 of 3 nodes answer")
        cluster.kill("n3")
        window.wait_for("n3 is not responding")

        assert window.errors() == []
        assert [url for url in window.requested() if url.startswith("http") and own not in url] == []

    # Without its node, the page says so.
    cluster.kill("n1")
    window.wait_for("n1 does not answer. This page shows how things were")


def test_the_page_of_queues_leads_to_a_stuck_task_and_to_dead_letters(
    window: Browser, cluster: Cluster, tmp_path: Path
) -> None:
    with quorate.blocking.connect(cluster.url(), name=EVIL, namespace="shop") as worker:
        jobs = worker.work_queue(EVIL, attempts=1)
        jobs.submit_many(["secret"] * 20)
        for _ in range(16):
            jobs.take().fail(error=EVIL)
        worker.work_queue("mails").submit_many(["secret"] * 1200)
        worker.queue("plain").offer("secret")
        worker.log("audit").append_many(["secret"] * 3)
        worker.log("audit").save(EVIL, 1)
        with jobs.take():
            window.show(1280)
            window.open(f"http://127.0.0.1:{cluster.port + 5}/#/queues")
            window.errors()  # Those of the test before.
            for words in ("1,200", "Plain queues", "Consumers of logs", "<img src=x onerror"):
                window.wait_for(words)
            window.picture(tmp_path / "queues.png")
            window.run("document.querySelector('tbody tr:has(.warning) a').click()")
            window.wait_for("Running for")
            window.wait("return document.querySelector('.who .label')?.innerText.startsWith('<img')")
            errors = window.run(
                "return [...document.querySelectorAll('.error')].map((one) => one.textContent)"
            )
            assert errors == [EVIL.replace("\u202e", "\\u202e")] * 16
            assert "secret" not in window.text() and window.run("return document.images.length") == 0
            window.picture(tmp_path / "queue.png")
            window.show(320, dark=True)
            assert window.run("return document.documentElement.scrollWidth") <= 320
            window.picture(tmp_path / "narrow.png", whole=False)
            assert window.errors() == []


async def test_the_page_of_a_queue_shows_its_busiest_lanes_as_text_and_whether_it_is_paused(
    window: Browser, tmp_path: Path
) -> None:
    port = free_port(2)
    address, admin = f"127.0.0.1:{port}", f"127.0.0.1:{port + 1}"
    config = quorate.ReplicaConfig(name="n1", data=tmp_path / "n1", listen=address, admin=admin, groups=1)
    async with quorate.Replica(config) as replica:
        await replica.ready()
        await trio.to_thread.run_sync(_look_at_lanes, window, address, admin, tmp_path)


def _look_at_lanes(window: Browser, address: str, admin: str, tmp_path: Path) -> None:
    is_paused = "return document.querySelector('main .state.warning')?.textContent === 'paused'"
    with quorate.blocking.connect(f"quorate://{address}", namespace="shop") as worker:
        jobs = worker.work_queue("webhooks")
        jobs.set_lane_limits(running=2)
        jobs.set_lane_limits("acme", running=100, rate=50)
        jobs.submit_many(["secret"] * 1200, lane="acme")
        jobs.submit_many(["secret"] * 30, lane=EVIL, sequence="secret")
        jobs.submit_many(["secret"] * 4, lane="__proto__", delay=3600)
        with jobs.take():
            jobs.pause()
            window.show(1280)
            window.open(f"http://{admin}/#/queues")
            window.errors()  # Those of the test before.
            window.wait(is_paused)
            window.run("document.querySelector('tbody a').click()")
            window.wait_for("Busiest lanes")
            rows = window.run(
                "return [...document.querySelector('tbody').rows]"
                ".map((row) => [...row.cells].map((cell) => cell.textContent))"
            )
            assert rows == [
                ["acme", "1,199", "1", "0", "0", "100 at once", "50 in 1.0 s"],
                [EVIL.replace("\u202e", "\\u202e"), "1", "0", "29", "0", "2 at once", "\u2013"],
                ["__proto__", "0", "0", "0", "4", "2 at once", "\u2013"],
            ]
            assert window.run(is_paused)
            assert "secret" not in window.text() and window.run("return document.images.length") == 0
            window.picture(tmp_path / "lanes.png")
            for width in (320, 390):
                window.show(width, dark=True)
                assert window.run("return document.documentElement.scrollWidth") <= width
            window.picture(tmp_path / "narrow.png", whole=False)
            jobs.resume()
            window.wait("return !document.querySelector('main').innerText.includes('paused')")
            assert window.errors() == []


def test_a_standby_of_an_election_gets_no_badge(window: Browser, cluster: Cluster) -> None:
    async def lead(client: quorate.Client) -> None:
        async with client.election("leader").campaign():
            await trio.sleep_forever()

    async def show_both() -> None:
        async with quorate.connect(cluster.url()) as client, trio.open_nursery() as nursery:
            for _ in range(2):
                nursery.start_soon(lead, client)
                nursery.start_soon(client.lock("press").acquire)
            await trio.to_thread.run_sync(window.open, f"http://127.0.0.1:{cluster.port + 5}/#/waiting")
            await trio.to_thread.run_sync(
                window.wait, "return document.querySelectorAll('.contended > li').length === 2"
            )
            assert window.run("return document.querySelector('nav [aria-current] .badge').innerText") == "1"
            nursery.cancel_scope.cancel()

    trio.run(show_both)


def test_a_page_shows_answers_that_take_longer_than_its_pause_between_questions(
    window: Browser, cluster: Cluster
) -> None:
    with quorate.blocking.connect(cluster.url(), name="holder") as holder, holder.lock("held"):
        window.open(f"http://127.0.0.1:{cluster.port + 5}/")
        window.wait_for("3 of 3 nodes answer")
        window.run("""
            const fetchAtOnce = window.fetch;
            window.fetch = (...request) => fetchAtOnce(...request).then(
                (response) => new Promise((pass) => setTimeout(pass, 4500, response)));
        """)
        for page, row in (("sessions", "holder"), ("primitives", "held")):
            window.run("location.hash = arguments[0]", f"#/{page}")
            window.wait(f"return document.querySelector('tbody')?.innerText.includes('{row}')")


def test_a_user_signs_in_with_a_token_or_a_certificate_over_https(window: Browser, tmp_path: Path) -> None:
    certs = tmp_path / "certs"
    create_ca(certs, 1)
    for user in ("root", "guest", "bob"):
        create_client(certs, user, 1)
    with a_cluster(tmp_path, groups=1) as nodes:
        for at, name in enumerate(NAMES):
            create_node(certs, name, ("localhost",), 1)
            nodes.start(
                name,
                more=[
                    f"--tls-ca={certs}/ca.crt",
                    f"--tls-cert={certs}/{name}.crt",
                    f"--tls-key={certs}/{name}.key",
                    # Spelled so, the node takes the address for one that others reach, and serves HTTPS.
                    f"--admin=LOCALHOST:{nodes.port + 5 + at}",
                ],
            )
        nodes.wait_until_ready(*NAMES)
        url = nodes.url().replace("quorate:", "quorates:")
        url += f"?ca={certs}/ca.crt&cert={certs}/root.crt&key={certs}/root.key"
        for command in ("role set looks read", "user set bob looks", "token create bob"):
            done = quorate_command(*command.split(), url=url)
            assert done.returncode == 0, done.stderr
        token = done.stdout.strip()

        with relay(nodes.port + 5, certs, server="n1", client="guest") as own:
            window.open("about:blank")  # Ends what the page of the test before still asks for.
            window.errors()
            window.requested()
            window.open(own)
            window.wait_for("This cluster serves users only: sign in with a token.")
            for width in (320, 800, 1600):
                window.show(width)
                assert window.run("return document.documentElement.scrollWidth") <= width
            window.press(*"quorate_0123_wrong")  # The field has the focus.
            submit = "const field = document.activeElement; field.form.requestSubmit(); return field.value"
            assert window.run(submit) == "", "the next token would be added to this one"
            window.wait_for("This token is not valid.")
            window.press(*token, ENTER)
            window.wait_for("3 of 3 nodes answer")

            # The user may only read.
            window.run("location.hash = '#/groups/1'")
            window.wait("return document.querySelector('.heading button:enabled') !== null")
            window.run("document.querySelector('.heading button').focus()")
            window.press(ENTER)
            window.wait_for("leads the group now")
            window.press(" ")
            window.wait("return document.querySelector('dialog input:checked') !== null")
            window.press(ENTER)
            window.wait_for("This needs the right admin for everything, which bob does not have.")
            window.press(ENTER)

            window.run("document.querySelector('.masthead button').click()")
            window.wait_for("This cluster serves users only")
            assert token not in window.run("return JSON.stringify(sessionStorage)")
            assert [url for url in window.requested() if url.startswith("http") and own not in url] == []

            # A token's revocation clears an open page.
            window.press(*token, ENTER)
            window.wait_for("Replicas")
            (listed,) = json.loads(quorate_command("token", "ls", "-w", "json", url=url).stdout)
            assert quorate_command("token", "revoke", listed["id"], url=url).returncode == 0
            window.wait_for("This token is not valid.")
            assert "Replicas" not in window.text()
            window.open("about:blank")

        with relay(nodes.port + 5, certs, server="n1", client="bob") as own:
            window.open(own)
            window.wait_for("3 of 3 nodes answer")
            assert "Sign" not in window.text()
            window.open("about:blank")
