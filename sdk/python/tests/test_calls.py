"""The calls besides subscribe: encoding, options, declare, schedules, and changes to a job."""

import asyncio
import json
from dataclasses import dataclass
from datetime import date, datetime, time, timezone
from decimal import Decimal
from uuid import UUID

from fakes import OK, FakeNodes, problem, soon

from fanfold import AsyncFanfold, Fanfold, FanfoldError, Message
from fanfold._message import encode_message

SCHEDULE = {"name": "a", "topic": "q", "state": "active", "every": "1m30s", "next": ["2027-01-31T08:00:00.5Z"]}


class EncodingTest(FakeNodes):
    def sent(self, data, **options):
        message = json.loads(encode_message(Message(data, **options), {}, None).json)
        return message["headers"][0]["value"], message["value"]

    def test_dataclasses_uuids_dates_and_decimals_are_json(self):
        @dataclass
        class Order:
            id: UUID
            total: Decimal
            times: list

        times = [date(2027, 1, 31), time(8), datetime(2027, 1, 31, 8, tzinfo=timezone.utc)]
        _, value = self.sent([Order(UUID(int=1), Decimal("12345678901234567890.10"), times)])
        want = {
            "id": "00000000-0000-0000-0000-000000000001",
            "total": "12345678901234567890.10",
            "times": ["2027-01-31", "08:00:00", "2027-01-31T08:00:00+00:00"],
        }
        self.assertEqual(json.loads(value), [want])
        self.assertRaisesRegex(TypeError, "type set.*encode option", self.sent, {"tags": {1}})

    def test_a_message_is_not_data(self):
        self.assertRaisesRegex(TypeError, "only for publish_batch", self.sent, [Message(1)])

    def test_an_option_of_the_wrong_type_is_named(self):
        self.assertRaisesRegex(TypeError, "^id must be a str, not UUID", self.sent, 1, id=UUID(int=1))

    def test_a_cloud_event_gets_an_id(self):
        message = json.loads(encode_message(Message(1, id="7", headers={"ce_specversion": "1.0"}), {}, None).json)
        self.assertIn({"key": "ce_id", "value": "7"}, message["headers"])

    def test_the_result_of_encode_chooses_the_content_type(self):
        self.assertEqual(self.sent({1}, encode=list), ("application/json", "[1]"))
        self.assertEqual(self.sent(1, encode=str), ("text/plain", "1"))
        self.assertEqual(self.sent(1, encode=bytes), ("application/octet-stream", "AA=="))
        self.assertEqual(self.sent("a", encode="json"), ("application/json", '"a"'))
        self.assertEqual(self.sent(1, encode=str, headers={"Content-Type": "text/csv"}), ("text/csv", "1"))
        self.assertRaisesRegex(TypeError, "returned None", self.sent, 1, encode=lambda _: None)

    def test_the_nearest_encode_option_applies(self):
        self.fake(lambda call: {"results": OK["results"] * len(call["messages"])})
        with Fanfold(self.urls, encode=lambda _: "client") as queue:
            queue.publish("q", 1)
            queue.publish_batch("q", [Message(1), Message(1, encode=lambda _: "message")], encode=lambda _: "call")
        values = [message["value"] for call in self.calls for message in call["messages"]]
        self.assertEqual(values, ["client", "call", "message"])

    def test_text_is_utf8_and_a_lone_surrogate_is_refused_outside_json(self):
        encoded = encode_message(Message("日本"), {}, None)
        self.assertEqual(encoded.size, len(encoded.json) + 4)
        self.assertEqual(json.loads(self.sent(["\ud83d"])[1].encode()), ["\ud83d"])
        self.assertRaisesRegex(ValueError, "the data .* lone surrogate at index 1", self.sent, "a\ud83d")
        self.assertRaisesRegex(ValueError, "the x header .* surrogate", self.sent, 1, headers={"x": "\ud83d"})


class CallsTest(FakeNodes):
    def test_an_unknown_option_is_refused_before_any_request(self):
        queue = self.fake(lambda _: OK)
        self.assertRaisesRegex(TypeError, 'did you mean "max_deliveries"', queue.declare, "q", max_delivery=1)
        self.assertRaisesRegex(TypeError, 'no option "dealy"', queue.publish, "q", 1, dealy=1)
        self.assertRaisesRegex(TypeError, 'no option "middlewares"', queue.subscribe, "q", print, middlewares=[])
        self.assertRaisesRegex(TypeError, 'no option "tz"', queue.declare_schedule, "s", "q", 1, tz="UTC")
        self.assertRaisesRegex(ValueError, "if_deleted is True", queue.declare, "q", if_deleted=True)
        self.assertEqual(self.calls, [])

    def test_an_error_of_declare_names_the_option(self):
        queue = self.fake(lambda _: problem(400, "invalid", detail='set "from" to "end"'))
        self.assertRaisesRegex(FanfoldError, '^declare q: set start to "end"', queue.declare, "q", start="x")

    def test_declare_goes_on_with_a_warning_if_0_5_does_not_know_if_deleted(self):
        refusal = problem(400, "invalid", detail='json: unknown field "if_deleted"')
        queue = self.fake(lambda call: refusal if "if_deleted" in call else {})
        with self.assertLogs("fanfold") as logged:
            queue.declare("q", if_deleted="refuse", fair=True)
            soon(lambda: any("cannot check" in line for line in logged.output))  # another thread writes the log
        self.assertEqual([call["fair"] for call in self.calls], [True, True])

    def test_the_durations_of_a_push_are_seconds_or_strings(self):
        self.fake(lambda _: {}).declare("q", push_grace=60, push_timeout="5m")
        self.assertEqual((self.calls[0]["push_grace"], self.calls[0]["push_timeout"]), ("60000ms", "5m"))

    def test_both_clients_list_all_pages_of_schedules(self):
        first = {"schedules": [SCHEDULE], "next": "a"}
        last = {"schedules": [{**SCHEDULE, "name": "b"}]}
        listed = list(self.fake(lambda call: last if call["path"].endswith("after=a") else first).list_schedules())
        self.assertEqual([(schedule.name, schedule.every) for schedule in listed], [("a", 90), ("b", 90)])
        self.assertEqual(listed[0].next, [datetime(2027, 1, 31, 8, 0, 0, 500_000, timezone.utc)])

        async def list_async():
            async with AsyncFanfold(self.urls) as queue:
                return [schedule async for schedule in queue.list_schedules()]

        self.assertEqual(asyncio.run(list_async()), listed)

    def test_a_change_that_may_have_happened_is_not_repeated(self):
        queue = self.fake(lambda _: problem(503, "unavailable"))
        for change in (queue.run_schedule, queue.delete_schedule, queue.cancel, queue.retry):
            with self.assertRaises(FanfoldError) as raised:
                change("a")
            self.assertEqual(raised.exception.code, "uncertain")
        self.assertEqual(len(self.calls), 4)

    def test_a_cancelled_job_is_finished_even_if_the_node_cannot_check_dead_letters(self):
        queue = self.fake(lambda _: {"job": "q:0:0", "state": "finished", "deliveries": 0, "may_be_dead": True})
        self.assertEqual(queue.cancel("q:0:0").state, "finished")
