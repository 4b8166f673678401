//go:build ci || processes

package gateways_test

import (
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/fanfold/fanfold/internal/auth/acl"
	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/formats/setting"
)

func TestDeclaringADeletedQueue(t *testing.T) {
	const put, refuse = "PUT /v1/queues/q", `{"if_deleted":"refuse"}`
	withAPI(t, 3, refuse, func(s *apiRig) {
		remove := func() {
			s.want(1, "DELETE /v1/queues/q", "", http.StatusOK)
			s.Pass(time.Second)
		}
		s.want(2, put, refuse, http.StatusOK)
		s.want(2, put, `{"if_deleted":"never"}`, http.StatusBadRequest)
		s.publish(1, "", "job")
		s.settle(1, "ack", s.take(1, "wait=5s", 1)[0], "", http.StatusOK)
		remove()
		for _, n := range s.three() {
			if a := s.want(n.ID, put, refuse, http.StatusConflict); a.Code != "conflict" || !a.WasDeleted || !strings.Contains(a.Detail, `"from"`) {
				s.T.Errorf("the refusal of node %d is %+v", n.ID, a)
			}
		}
		for _, rerun := range []string{"", `{"if_deleted":"rerun"}`} {
			if a := s.want(2, put, rerun, http.StatusCreated); !a.WasDeleted || a.Jobs != 1 {
				s.T.Errorf("the response to %q is %+v", rerun, a)
			}
			if a := s.want(3, put, refuse, http.StatusOK); a.WasDeleted {
				s.T.Errorf("a queue that exists has the response %+v", a)
			}
			remove()
		}
		if a := s.want(2, put, `{"if_deleted":"refuse","from":"end"}`, http.StatusCreated); a.WasDeleted || a.Jobs != 0 {
			s.T.Errorf("with from, the response is %+v", a)
		}
		s.want(1, "DELETE /v1/queues/q?topics=true", "", http.StatusOK)
		if a := s.want(1, put, refuse, http.StatusCreated); a.WasDeleted {
			s.T.Errorf("without the old topic, the response is %+v", a)
		}
	})
}

func TestErrorsNameTheField(t *testing.T) {
	invalid := map[setting.Kind]string{setting.Text: `"wrong"`, setting.Switch: `"wrong"`, setting.Length: `7`, setting.Duration: `"4000d"`, setting.Number: `-7`}
	withAPI(t, 1, "", func(s *apiRig) {
		refusal := func(body string) string { return s.want(1, "PUT /v1/queues/q", body, http.StatusBadRequest).Detail }
		for _, row := range setting.All {
			if row.Field == "" {
				continue
			}
			detail := refusal(fmt.Sprintf(`{%q:%s}`, row.Field, invalid[row.Kind]))
			if !strings.Contains(detail, row.Field) || strings.Contains(detail, row.Config) || strings.Contains(detail, "milliseconds") {
				s.T.Errorf("an invalid %s has the error %q", row.Field, detail)
			}
			if detail := refusal(fmt.Sprintf(`{"configs":{%q:"wrong"}}`, row.Config)); !strings.Contains(detail, row.Config) {
				s.T.Errorf("an invalid %s has the error %q", row.Config, detail)
			}
		}
		for body, want := range map[string]string{
			`{"visibility":"500ms"}`:               "invalid value 500ms for visibility: it must be from 1s to 12h",
			`{"backoff":"10s","max_backoff":"5s"}`: "change backoff or max_backoff",
			`{"max_length":"many"}`:                "max_length",
		} {
			if detail := refusal(body); !strings.Contains(detail, want) {
				s.T.Errorf("%s has the error %q; want %q", body, detail, want)
			}
		}
	})
}

func TestNumberInPlaceOfDuration(t *testing.T) {
	withAPI(t, 1, "", func(s *apiRig) {
		check := func(request, body, field string) {
			detail := s.want(1, request, fmt.Sprintf(body, field), http.StatusBadRequest).Detail
			if want := field + ` has a JSON number where a duration such as "30s" is expected`; !strings.Contains(detail, want) {
				s.T.Errorf("%s has the error %q; want %q", request, detail, want)
			}
		}
		const plain = `{%q:3600}`
		for _, row := range setting.Fields() {
			if row.Kind == setting.Duration {
				check("PUT /v1/queues/q", plain, row.Field)
			}
		}
		check("PUT /v1/queues/q", plain, "retry_for")
		check("PUT /v1/queues/q", plain, "push_timeout")
		check("PUT /v1/schedules/s", plain, "every")
		check("POST /v1/queues/q/nack", plain, "delay")
		check("POST /v1/queues/q/snooze", plain, "delay")
		check("POST /v1/queues/q/extend", plain, "visibility")
		check("POST /v1/topics/q/batch", `{"messages":[{%q:3600}]}`, "delay")
		check("POST /v1/topics/q/batch", `{"messages":[{%q:3600}]}`, "ttl")
	})
}

func TestNotesAndWarningsNameTheField(t *testing.T) {
	withAPI(t, 1, `{"max_length":"1"}`, func(s *apiRig) {
		check := func(text string, fields ...string) {
			s.T.Helper()
			for _, field := range fields {
				if !strings.Contains(text, field) || strings.Contains(text, "fanfold.") || strings.Contains(text, "--"+strings.Trim(field, `"`)) {
					s.T.Errorf("%q does not name %s as a field", text, field)
				}
			}
		}
		s.take(1, "", 0)
		check(s.publish(1, "priority=9&id=a&ttl=1h", "job").Warning, "priorities", "dedup_window", "ttl_headers")
		check(s.want(1, "POST /v1/topics/q/messages", "job", http.StatusTooManyRequests).Detail, "max_length")
		check(s.want(1, "POST /v1/topics/q/batch", `{"messages":[{"value":"job"}]}`, http.StatusTooManyRequests).Results[0].Error.Detail, "max_length")
		check(fmt.Sprint(s.want(1, "PUT /v1/queues/q", `{"from":"end"}`, http.StatusOK).Notes), `"from"`)
		check(fmt.Sprint(s.want(1, "PUT /v1/queues/q?group=new&dry_run=true", "", http.StatusOK).Notes), `"from"`)
		check(s.want(1, "PUT /v1/schedules/s", `{"topic":"q","cron":"0 0 * * *","message":{"headers":[{"key":"fanfold.ttl","value":"1h"}]}}`, http.StatusCreated).Warning, "ttl_headers")
	})
}

func TestConditionalDeclarationKeepsTheSettings(t *testing.T) {
	withAPI(t, 1, `{"max_deliveries":4,"backoff":"10s"}`, func(s *apiRig) {
		s.want(1, "PUT /v1/queues/q", `{"if_exists":"skip"}`, http.StatusBadRequest)
		for queue, want := range map[string]queuewire.Retries{"q": {MaxDeliveries: 4, PeriodMillis: 70_000}, "new": {MaxDeliveries: -1}} {
			var made struct{ Retries queuewire.Retries }
			_, err := s.client.Call(s.T.Context(), 1, "PUT", "/v1/queues/"+queue, []byte(`{"if_exists":"keep","max_deliveries":-1}`), &made)
			if err != nil || made.Retries != want {
				s.T.Errorf("%s has %+v, %v; want %+v", queue, made.Retries, err, want)
			}
		}
	})
}

func TestConditionalDeclarationReportsWhatItCannotDo(t *testing.T) {
	b := startAPI(t, with(withACLs, "super.users", "User:root"), nil)
	b.SetPassword("root", "pw")
	b.SetPassword("producer", "pw")
	b.Allow("producer", acl.Write, acl.Topic, "q")
	root, producer := basic("root", "pw"), basic("producer", "pw")
	const put, keep = "PUT /v1/queues/q", `{"if_exists":"keep","if_deleted":"refuse","fair":true,"max_deliveries":17}`
	b.want(put, "", http.StatusCreated, root...)
	if a := b.want(put, keep, http.StatusOK, root...); len(a.Notes) != 1 || !strings.HasSuffix(a.Notes[0], "create q -c fanfold.delivery.fair=true") {
		t.Errorf("the notes are %q", a.Notes)
	}
	b.want(put, keep, http.StatusForbidden, producer...)
	b.want("DELETE /v1/queues/q", "", http.StatusOK, root...)
	if a := b.want(put, keep, http.StatusConflict, producer...); !a.WasDeleted {
		t.Errorf("the producer is told: %s", a.Detail)
	}
}
