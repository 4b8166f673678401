package sqs

import (
	"slices"

	"github.com/fanfold/fanfold/internal/gateway/aws"
)

const maxEntries = 10

// batch is the entries of a request, each with what became of it.
type batch struct {
	entries []aws.Params
	ids     []string
	errs    []error
}

// batch returns the entries of the request, if their number and their ids are valid.
func (r request) batch() (batch, error) {
	element := r.Action + "RequestEntry"
	b := batch{entries: r.List("Entries", element)}
	switch n := len(b.entries); {
	case n == 0:
		return b, emptyBatchRequest.Errorf("There should be at least one %s in the request.", element)
	case n > maxEntries:
		return b, tooManyEntries.Errorf("Maximum number of entries per request are %d. You have sent %d.", maxEntries, n)
	}
	b.ids, b.errs = make([]string, len(b.entries)), make([]error, len(b.entries))
	for i, entry := range b.entries {
		switch b.ids[i] = entry.Text("Id"); {
		case !aws.IsName(b.ids[i], maxQueueName):
			return b, invalidBatchEntryID.Errorf("A batch entry id can only contain alphanumeric characters, hyphens and underscores. It can be at most 80 letters long.")
		case slices.Contains(b.ids[:i], b.ids[i]):
			return b, batchEntryIDsNotDistinct.Errorf("Id %s repeated.", b.ids[i])
		}
	}
	return b, nil
}

// answerBatch writes the result. more adds the fields of an entry that has succeeded. If all have failed and
// none is to blame, the whole request fails, because SDKs repeat only that.
func (r request) answerBatch(b *batch, more func(i int)) error {
	if !slices.ContainsFunc(b.errs, func(err error) bool { return err == nil || errorKinds.ErrorOf(err).SenderFault() }) {
		return b.errs[0]
	}
	w := &r.Out
	w.OpenList("Successful", r.Action+"ResultEntry")
	for i, err := range b.errs {
		if err == nil {
			w.OpenItem()
			w.Text("Id", b.ids[i])
			more(i)
			w.Close()
		}
	}
	w.Close()
	w.OpenList("Failed", "BatchResultErrorEntry")
	for i, err := range b.errs {
		if err != nil {
			e := errorKinds.ErrorOf(err)
			w.OpenItem()
			w.Text("Id", b.ids[i])
			w.Bool("SenderFault", e.SenderFault())
			w.Text("Code", e.Code)
			w.Text("Message", e.Message)
			w.Close()
		}
	}
	w.Close()
	return nil
}
