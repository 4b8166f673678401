package client

import (
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"unsafe"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
)

// idOf returns the id of a job, whichever protocol has published it. Of several headers with one name, the last counts.
func idOf(headers []Header) string {
	var ids [len(queuewire.IDHeaders)][]byte
	for i := range headers {
		if rank := slices.Index(queuewire.IDHeaders[:], headers[i].Key); rank >= 0 {
			ids[rank] = headers[i].Value
		}
	}
	for _, id := range ids {
		if len(id) > 0 {
			return string(id)
		}
	}
	return ""
}

func isIDHeader(name string) bool { return slices.Contains(queuewire.IDHeaders[:], name) }

// A handler may pass the headers of its job on to new messages, which must not inherit the job's id and the other
// [queuewire.SingleJobHeaders]. A program may also set such a header deliberately, and Header, which is franz-go's
// type, has no field that could tell the two apart. So a delivered header of that kind gets the one string for its name
// that deliveredNames holds, and is recognised by the address of that string in any copy of the header.
var (
	deliveredNames     sync.Map // from a name to the string of its delivered headers
	deliveredNameCount atomic.Int32
)

// mostDeliveredNames bounds the memory, because producers can invent names under the list's prefixes.
const mostDeliveredNames = 1000

// deliveredName returns the string to use for the name of a delivered header.
func deliveredName(name string) string {
	if !queuewire.BelongsToSingleJob(name) {
		return name
	}
	marked, known := deliveredNames.Load(name)
	if !known {
		if deliveredNameCount.Load() >= mostDeliveredNames && !isIDHeader(name) {
			return name
		}
		deliveredNameCount.Add(1)
		own := string([]byte(name)) // no string of the program has this address
		marked, _ = deliveredNames.LoadOrStore(own, own)
	}
	name, _ = marked.(string)
	return name
}

// isInherited reports whether a header belongs to a single job, and was copied from a delivered message.
func isInherited(h Header) bool {
	marked, _ := deliveredNames.Load(h.Key)
	name, known := marked.(string)
	return known && unsafe.StringData(name) == unsafe.StringData(h.Key)
}

// withoutRepeats keeps only the first content type, and the first of each CloudEvents attribute. A message of [JSON] or
// [Event] has them twice if a handler has appended the headers of its job, and the other libraries read the last one.
func withoutRepeats(headers []Header) []Header {
	for i := len(headers) - 1; i > 0; i-- {
		name := headers[i].Key
		if !strings.EqualFold(name, headerContent) && !strings.HasPrefix(name, "ce_") {
			continue
		}
		if slices.ContainsFunc(headers[:i], func(h Header) bool { return strings.EqualFold(h.Key, name) }) {
			headers = slices.Concat(headers[:i], headers[i+1:])
		}
	}
	return headers
}
