package queuewire

import "strings"

// SingleJobHeaders lists the headers that belong to one job: its id, its delivery options, and where it came from.
// A new job that is published with the headers of another must not inherit them. An entry that ends in a dot is a prefix.
//
// The Python and TypeScript libraries have copies of this list, which interop/libraries tests against it.
var SingleJobHeaders = []string{
	"fanfold.",
	DeadPrefix,
	HeaderEventID,
	HeaderSQSID,
	HeaderSQSSender,
	"aws.sns.",
	HeaderAMQPID,
	HeaderAMQPDied,
	"amqp.exchange",
	"amqp.expiration",
	"amqp.header.fanfold.",
	"amqp.priority",
	"amqp.routing-key",
	"amqp.timestamp",
	"amqp.types",
	"amqp.user-id",
}

// BelongsToSingleJob reports whether [SingleJobHeaders] covers a header.
func BelongsToSingleJob(name string) bool {
	for _, entry := range SingleJobHeaders {
		if name == entry || strings.HasSuffix(entry, ".") && strings.HasPrefix(name, entry) {
			return true
		}
	}
	return false
}

// IDHeaders are the headers that can hold a job's id. The libraries take the first one that is present and not empty.
var IDHeaders = [...]string{HeaderID, HeaderEventID, HeaderSQSID, HeaderAMQPID}
