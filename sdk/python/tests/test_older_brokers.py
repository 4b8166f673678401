"""The text of a refusal matters only if the response has no version."""

from fakes import OK, FakeNodes, problem

from fanfold import FanfoldError, Tasks


def send() -> None:
    pass


class OlderBrokers(FakeNodes):
    def test_each_response_is_judged_by_its_own_version(self):
        for detail in ('json: unknown field "max_running_time"', 'json: unknown field "keep_results"'):
            older = problem(400, "invalid", detail=detail)
            current = {**older, "broker_version": "0.8.0"}
            responses = iter([older, current, older])  # an upgrade, and then a rollback
            queue = self.fake(lambda _, responses=responses: next(responses))
            for code in ("broker_too_old", "invalid", "broker_too_old"):
                with self.assertRaises(FanfoldError) as raised:
                    queue.declare("q")
                self.assertEqual(raised.exception.code, code)

    def test_the_results_of_a_batch_are_judged_by_the_version(self):
        refusal = problem(400, "invalid", detail="this needs feature level 11, and the cluster has 10")
        for version, code in (({}, "broker_too_old"), ({"broker_version": "0.8.0"}, "invalid")):
            queue = self.fake(lambda _, version=version: {"results": [{"error": refusal}], **version})
            with self.assertRaises(FanfoldError) as raised:
                queue.publish("q", 1)
            self.assertEqual(raised.exception.code, code)

    def test_retry_for_needs_an_upgrade_only_without_a_version(self):
        for version, text in (({}, "needs Fanfold 0.7"), ({"broker_version": "0.8.0"}, "unknown field")):
            refusal = problem(400, "invalid", detail='json: unknown field "retry_for"', **version)
            queue = self.fake(lambda _, refusal=refusal: refusal)
            self.assertRaisesRegex(FanfoldError, text, queue.declare, "q", retry_for=60)

    def test_no_condition_is_dropped_for_a_broker_with_a_version(self):
        def refuse(field):
            refusal = problem(400, "invalid", detail=f'json: unknown field "{field}"', broker_version="0.8.0")
            return self.fake(lambda call: refusal if field in call else OK)

        self.assertRaisesRegex(FanfoldError, "if_deleted", refuse("if_deleted").declare, "q", if_deleted="refuse")
        self.assertRaisesRegex(FanfoldError, "if_exists", Tasks(refuse("if_exists")).task(queue="q")(send).enqueue)

    def test_a_deleted_queue_is_recognised_by_its_field(self):
        queue = self.fake(lambda _: problem(409, "conflict", detail="other words", was_deleted=True))
        self.assertRaisesRegex(FanfoldError, "fanfold queue create q", Tasks(queue).task(queue="q")(send).enqueue)
