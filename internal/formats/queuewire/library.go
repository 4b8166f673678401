package queuewire

import (
	"github.com/twmb/franz-go/pkg/kbin"
	"github.com/twmb/franz-go/pkg/kmsg"
)

const (
	tagProgram = 10010 // of the ShareFetch request that opens a session: two strings, host and program
	tagIgnored = 10000 // int8 of a topic in Metadata: 0 in the request, and Fields in the response
)

// SetProgram tells on which host a worker runs, and the name of its program.
func SetProgram(request *kmsg.Tags, host, program string) {
	// The 0 says that the struct has no tagged fields.
	request.Set(tagProgram, append(appendText(appendText(nil, host), program), 0))
}

// ProgramOf reads what SetProgram has set. Both are empty if it was not called.
func ProgramOf(request *kmsg.Tags) (host, program string) {
	r := kbin.Reader{Src: TagValue(request, tagProgram)}
	host = r.CompactString()
	program = r.CompactString()
	if !r.Ok() {
		return "", ""
	}
	return host, program
}

// Fields is a set of those fields of a job that count only if its queue has a setting for them.
type Fields uint8

// The fields, with their bits on the wire.
const (
	FieldPriority Fields = 1 << iota
	FieldTTL
	FieldID
	FieldDelay
)

// AskIgnored marks a topic in a Metadata request. Whoever may publish to a topic may ask that.
func AskIgnored(topic *kmsg.Tags) { topic.Set(tagIgnored, []byte{0}) }

// AsksIgnored reports whether AskIgnored was called.
func AsksIgnored(topic *kmsg.Tags) bool { return TagValue(topic, tagIgnored) != nil }

// SetIgnored answers AskIgnored with the fields that all queues of the topic ignore.
func SetIgnored(topic *kmsg.Tags, fields Fields) { topic.Set(tagIgnored, []byte{byte(fields)}) }

// Ignored reads what SetIgnored has set. It is empty if the broker does not tell.
func Ignored(topic *kmsg.Tags) Fields {
	if value := TagValue(topic, tagIgnored); len(value) == 1 {
		return Fields(value[0])
	}
	return 0
}
