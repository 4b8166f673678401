//go:build ci || processes

package gateways_test

import (
	"fmt"
	"log/slog"
	"net/http"
	"slices"
	"strings"
	"testing"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/fanfold/fanfold/internal/auth/acl"
	"github.com/fanfold/fanfold/internal/budget"
)

func TestRefusalsNameTheirCause(t *testing.T) {
	t.Parallel()
	s := openSecured(t, slog.DiscardHandler)
	many := strings.Repeat("{},", 60_000) + "{}"
	for _, c := range []struct{ path, body, cause string }{
		{"messages?header=fanfold.deliver.at:soon", "x", "header fanfold.deliver.at"},
		{"messages?header=fanfold.deliver.at:1800000000", "x", "looks like seconds"},
		{"batch", `{"messages":[{"headers":[{"key":"fanfold.deliver.after","value":"soon"}]}]}`, "header fanfold.deliver.after"},
		{"batch", `{"messages":[{"priority":300}]}`, "priority has a JSON number 300 where a whole number from 0 to 255"},
		{"batch", `{"messages":[{"ttl":300}]}`, "a duration"},
		{"batch", `{"messages":[` + many + `]}`, "JSON values"},
		{"batch", `{"messages":[{"headers":[` + many + `]}]}`, "JSON values"},
	} {
		wantText(t, s.root.http(http.MethodPost, "/v1/topics/q/"+c.path, c.body), "400 Bad", c.cause)
	}
	nobody := s.user("nobody")
	nobody.deny(acl.Topic, "q")
	wantText(t, nobody.http(http.MethodPost, "/v1/topics/q/batch", many), "403 Forbidden")
	const attribute = "&MessageAttribute.1."
	wantText(t, s.root.sqs("Action=SendMessage&MessageBody=x"+attribute+"Name=fanfold.priority"+attribute+"Value.DataType=Number"+attribute+"Value.StringValue=300"), "400 Bad", "0 to 255")

	wide := amqp.Table{}
	for i := range 4097 {
		wide[fmt.Sprint(i)] = nil
	}
	for cause, headers := range map[string]amqp.Table{
		"header fanfold.deliver.at": {"fanfold.deliver.at": "soon"},
		"0 to 255":                  {"fanfold.priority": 300},
		"key of 256 bytes":          {"CC": []any{strings.Repeat("k", 256)}},
		"1025 routing keys":         {"BCC": slices.Repeat([]any{"k"}, 1025)},
		"4097 headers":              wide,
	} {
		ch, closed := openChannel(t, s.root.amqpURL())
		must(t, ch.PublishWithContext(t.Context(), "", "q", false, false, amqp.Publishing{Headers: headers, Body: make([]byte, 100_000)}))
		wantText(t, next(t, closed), "PRECONDITION_FAILED", cause)
	}
	ch, closed := openChannel(t, s.root.amqpURL())
	must(t, ch.Tx())
	must(t, ch.PublishWithContext(t.Context(), "", "q", false, false, amqp.Publishing{}))
	must(t, ch.PublishWithContext(t.Context(), "", "q", false, false, amqp.Publishing{Headers: amqp.Table{"fanfold.deliver.at": "soon"}}))
	wantText(t, next(t, closed), "PRECONDITION_FAILED", "header fanfold.deliver.at") // before a commit stores the first
	wantText(t, s.root.http(http.MethodPost, "/v1/topics/q/batch", `{"messages":[{"value":"\"`+many+`"}]}`), "200 OK", `"offset":0`)
	eventually(t, "all room is given back", func() bool { return s.Queues.Memory.Used() == 0 })
}

func TestLargeMessagesOfAMQPWaitForRoom(t *testing.T) {
	t.Parallel()
	s := openSecured(t, slog.DiscardHandler)
	room := s.Queues.Memory.Unfinished
	var all budget.Holding
	room.Grow(&all, room.MaxHolding(), false, nil)
	commit := func(bytes int) <-chan error {
		ch, _ := openChannel(t, s.root.amqpURL())
		must(t, ch.Tx())
		done := make(chan error, 1)
		go func() {
			for range 3 {
				_ = ch.PublishWithContext(t.Context(), "", "q", false, false, amqp.Publishing{Body: make([]byte, bytes)}) // the commit fails too
			}
			done <- ch.TxCommit()
		}()
		return done
	}
	large := commit(200_000)
	eventually(t, "it waits", room.Contended)
	wantText(t, s.root.http(http.MethodGet, "/metrics", ""), `fanfold_gateway_memory_shortages_total{part="unfinished"} 1`, "fanfold_gateway_memory_bytes 5.8")
	must(t, next(t, commit(1000)))
	room.Shrink(&all, room.MaxHolding())
	must(t, next(t, large))
	eventually(t, "all room is given back", func() bool { return s.Queues.Memory.Used() == 0 })
}
