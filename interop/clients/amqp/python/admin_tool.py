"""admin_tool.py URL ADDRESS RABBITMQADMIN: the commands of RabbitMQ's tool. ADDRESS is that of the management API."""

import json
import shlex
import subprocess
import sys
import tempfile
from typing import Any

import pika
from report import PATIENCE, equal, run, wait_for

URL, ADDRESS, TOOL = sys.argv[1:]


def admin(command: str, vhost: str = "tool") -> str:
    host, port = ADDRESS.split(":")
    argv = [sys.executable, TOOL, "--host", host, "--port", port, "--vhost", vhost, *shlex.split(command)]
    return subprocess.run(argv, check=True, stdout=subprocess.PIPE, text=True, timeout=PATIENCE).stdout


def rows(command: str, vhost: str = "tool") -> Any:
    return json.loads(admin("--format raw_json " + command, vhost))


def shows(command: str, text: str, vhost: str = "tool") -> None:
    """Waits, because the lists of RabbitMQ lag."""
    wait_for(f"{text!r} in {command}", lambda: text in admin("--format tsv " + command, vhost))


def declare() -> None:
    admin("declare vhost name=tool")
    admin("declare user name=ada password=only-for-this-test tags=")
    admin("declare permission vhost=tool user=ada configure=.* write=.* read=.*")
    admin("""declare policy name=keep pattern=^work definition='{"dead-letter-exchange":"amq.fanout"}'""")
    admin("""declare operator_policy name=ceiling pattern=.* apply-to=queues definition='{"max-length":100}'""")
    admin("declare exchange name=events type=topic")
    admin("declare queue name=work queue_type=quorum")
    admin("declare queue name=failed")
    admin("declare binding source=events destination=work routing_key=order.#")
    admin("declare binding source=amq.fanout destination=failed")


def lists() -> None:
    shows("list vhosts", "tool")
    shows("list users", "ada")
    shows("list permissions", "ada")
    shows("list policies", "amq.fanout")
    shows("list operator_policies", "ceiling")
    shows("list exchanges", "events\ttopic")
    shows("--format kvp list queues name type policy", 'name="work" type="quorum" policy="keep"')
    shows("list bindings", "events\twork\torder.#")
    shows("list nodes", "disc")
    shows("show overview", "rabbitmq_version")
    shows("list vhost_limits", "No items")
    admin("list parameters")


def publish_get_and_purge() -> None:
    equal("Message published but NOT routed\n", admin("publish exchange=events routing_key=other payload=lost"))
    equal("Message published\n", admin("""publish exchange=events routing_key=order.1 payload=Grüße properties='{"headers":{"n":1}}'"""))
    (message,) = rows("get queue=work ackmode=reject_requeue_false")
    equal(("Grüße", 1), (message["payload"], message["properties"]["headers"]["n"]))
    shows("--sort messages list queues", "work\t0\nfailed\t1")
    shows("get queue=failed", "Grüße")
    admin("purge queue name=failed")
    equal([], rows("get queue=failed"))


def connections() -> None:
    url = URL.replace("guest:guest", "ada:only-for-this-test") + "/tool"
    channel = pika.BlockingConnection(pika.URLParameters(url)).channel()
    channel.basic_consume("work", print, consumer_tag="worker-1")
    shows("list consumers", "worker-1")
    shows("list channels", "ada")
    shows("list connections", "ada\t1")
    (name,) = (c["name"] for c in rows("list connections") if c["user"] == "ada")
    admin(f"close connection name='{name}'")
    try:
        channel.connection.sleep(PATIENCE)
    except pika.exceptions.ConnectionClosedByBroker:
        return
    raise AssertionError("the connection stays open")


def export_and_import() -> None:
    admin("declare vhost name=copy")
    with tempfile.TemporaryDirectory() as folder:
        admin(f"export {folder}/definitions.json")
        admin(f"import {folder}/definitions.json", "copy")
    shows("--format kvp list queues name type policy", 'name="work" type="quorum" policy="keep"', "copy")
    shows("list bindings", "events\twork\torder.#", "copy")


def delete() -> None:
    admin("delete binding source=events destination_type=queue destination=work properties_key=order.%23")
    admin("delete binding source=amq.fanout destination_type=queue destination=failed")
    equal([], [b for b in rows("list bindings") if b["source"]])
    for what in ["policy name=keep", "operator_policy name=ceiling", "exchange name=events", "queue name=work", "queue name=failed"]:
        admin("delete " + what)
    admin("delete user name=ada")
    admin("delete vhost name=tool")
    equal(False, "tool" in admin("list vhosts") or "ada" in admin("list users"))


if __name__ == "__main__":
    sys.exit(run([declare, lists, publish_get_and_purge, connections, export_and_import, delete]))
