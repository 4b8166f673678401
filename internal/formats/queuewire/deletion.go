package queuewire

import (
	"fmt"

	"github.com/twmb/franz-go/pkg/kbin"
	"github.com/twmb/franz-go/pkg/kmsg"
)

const tagDeletion = 10000 // of a DeleteTopics request

// Deletion says that a DeleteTopics request is for the topics of a queue. The broker then deletes none
// of them if another queue needs one. If the request itself names no topic, the broker only checks, and
// answers for Topic. Apache Kafka ignores the field, and answers such a request with no topics.
type Deletion struct {
	Topic, Group    string
	DeadTopic       string // the queue's own; "": none
	DeadLetterQueue bool   // the queue may go although others send their dead letters to it
}

// Topics returns the topics that go with the queue.
func (d Deletion) Topics() []string {
	if d.DeadTopic == "" {
		return []string{d.Topic}
	}
	return []string{d.Topic, d.DeadTopic}
}

// Harms says what the deletion would take from a group that works on topic and has its dead letters in
// deadTopic. The text follows the group's name. It is empty if the group loses nothing.
func (d Deletion) Harms(group, topic, deadTopic string) string {
	for _, deleted := range d.Topics() {
		goesToo := group == d.Group || deleted != d.Topic && group == deleted
		switch {
		case topic == deleted && !goesToo:
			return fmt.Sprintf("works on topic %s too, so deleting the topic would take its jobs", deleted)
		case d.DeadLetterQueue && deleted == d.Topic:
		case deadTopic == deleted && (group != d.Group || topic != d.Topic):
			return fmt.Sprintf("has its dead letters in topic %s, so deleting the topic would take them", deleted)
		}
	}
	return ""
}

// Set adds the field to a request.
func (d Deletion) Set(request *kmsg.Tags) {
	var value []byte
	for _, name := range []string{d.Topic, d.Group, d.DeadTopic} {
		value = kbin.AppendCompactString(value, name)
	}
	request.Set(tagDeletion, append(kbin.AppendBool(value, d.DeadLetterQueue), 0)) // a struct ends with its own tagged fields
}

// DeletionOf reads what Set has added, from a request that was checked against its schema. It returns nil
// if the request does not have the field.
func DeletionOf(request *kmsg.Tags) *Deletion {
	r := kbin.Reader{Src: TagValue(request, tagDeletion)}
	if r.Src == nil {
		return nil
	}
	return &Deletion{r.CompactString(), r.CompactString(), r.CompactString(), r.Bool()}
}
