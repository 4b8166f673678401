//go:build processes

package main

import (
	"fmt"
	"strings"
	"testing"

	"github.com/fanfold/fanfold/internal/admin/records"
)

func TestProduceReportsDuplicates(t *testing.T) {
	t.Parallel()
	s := newServer(t)
	s.start()
	useBrokers(t, s.address)
	summaryOf := func(input string, args ...string) records.Summary {
		t.Helper()
		return decode[records.Summary](t, succeed(t, input, append([]string{"produce", "-o", "json"}, args...)...))
	}
	succeed(t, "", "queue", "create", "hooks", "--dedup-window", "5m", "--partitions", "2")
	want(t, fanfold(t, "paid\n", "produce", "hooks", "--id", "a", "-p", "0").stderr, ", as hooks:0:0")
	want(t, fanfold(t, "paid\n", "produce", "hooks", "--id", "a", "-p", "1").stderr, ", a duplicate of hooks:0:0: no new job")
	if got := summaryOf("paid\n", "hooks", "--id", "a"); !got.Duplicate || got.Job != "hooks:0:0" || got.Duplicates != 1 {
		t.Errorf("a duplicate: %+v", got)
	}
	want(t, fanfold(t, "1\n2\n", "produce", "hooks", "--id", "a", "-v").stderr, "2 records made no new job", "DUPLICATE OF")

	// This takes several calls, and more records than may be pending.
	var lines strings.Builder
	for i := range 12_000 {
		fmt.Fprintf(&lines, "%d ce_id=event-%d\n", i%2, i%7_000)
	}
	got := summaryOf(lines.String(), "hooks", "--format", `%p %h\n`)
	if got.Records != 12_000 || got.Duplicates != 5_000 || got.DuplicatesUnknown != 0 || len(got.DuplicateRecords) != 100 || got.Duplicate {
		t.Errorf("12,000 records with 7,000 ids: %+v", got)
	}

	if got := summaryOf("paid\n", "hooks", "--id", "a", "--acks", "0"); got.Duplicates != 0 || got.DuplicatesUnknown != 1 {
		t.Errorf("without acknowledgement: %+v", got)
	}
	succeed(t, "", "queue", "create", "plain")
	if got := summaryOf("1\n2\n", "plain", "--id", "a"); got.Duplicates != 0 || got.DuplicatesUnknown != 0 {
		t.Errorf("a queue without deduplication: %+v", got)
	}
	succeed(t, "", "queue", "create", "orders", "--group", "billing", "--dedup-window", "5m")
	want(t, fanfold(t, "paid\n", "produce", "orders", "--id", "a").stderr, "duplicates: unknown for 1 record")
}
