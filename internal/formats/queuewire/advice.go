package queuewire

import "github.com/twmb/franz-go/pkg/kmsg"

// Tags of a group in DescribeShareGroupOffsets, for groups of any type.
const (
	tagAdvise = 10010 // in the request, int8 0: return only the advice
	tagAdvice = 10010 // in the response: the advice, as JSON
)

// Advise marks a group in the request, to ask how many consumers it needs.
func Advise(group *kmsg.Tags) { group.Set(tagAdvise, []byte{0}) }

// Advises reports whether Advise was called.
func Advises(group *kmsg.Tags) (wanted bool) {
	group.Each(func(tag uint32, _ []byte) { wanted = wanted || tag == tagAdvise })
	return wanted
}

// SetAdvice adds the advice to a group of the response.
func SetAdvice(group *kmsg.Tags, json []byte) { group.Set(tagAdvice, json) }

// AdviceOf returns what SetAdvice has added. It is nil if the broker gives no advice.
func AdviceOf(group *kmsg.Tags) (json []byte) {
	group.Each(func(tag uint32, value []byte) {
		if tag == tagAdvice {
			json = value
		}
	})
	return json
}
