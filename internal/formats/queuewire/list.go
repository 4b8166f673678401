package queuewire

import (
	"slices"

	"github.com/twmb/franz-go/pkg/kbin"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// Tags of a ListGroups request. Each is an array of strings.
const (
	tagOfTopics   = 10000
	tagAlsoGroups = 10001 // only from a broker to its coordinators
)

// maxFilterTopics is how many topics a filter may name. With more, all groups are listed.
const maxFilterTopics = 16

// GroupFilter narrows ListGroups to the share groups that have to do with some topics. Brokers that
// do not know it list all groups.
type GroupFilter struct {
	// Topics selects the groups that read one of them, or that write their dead letters to it.
	Topics []string
	// Groups are listed too. They are sorted.
	Groups []string
}

// Names reports whether a group is among Groups.
func (f GroupFilter) Names(group string) bool {
	_, found := slices.BinarySearch(f.Groups, group)
	return found
}

// Set adds the filter to a request.
func (f GroupFilter) Set(request *kmsg.Tags) {
	for tag, names := range map[uint32][]string{tagOfTopics: f.Topics, tagAlsoGroups: f.Groups} {
		value := kbin.AppendCompactArrayLen(nil, len(names))
		for _, name := range names {
			value = kbin.AppendCompactString(value, name)
		}
		if len(names) > 0 {
			request.Set(tag, value)
		}
	}
}

// GroupFilterOf reads what Set has added.
func GroupFilterOf(request *kmsg.Tags) (f GroupFilter, ok bool) {
	request.Each(func(tag uint32, value []byte) {
		r := kbin.Reader{Src: value}
		switch n := r.CompactArrayLen(); {
		case tag == tagOfTopics && n <= maxFilterTopics:
			for range n {
				f.Topics = append(f.Topics, r.CompactString())
			}
		case tag == tagAlsoGroups:
			for range n {
				f.Groups = append(f.Groups, r.CompactString())
			}
		}
	})
	return f, len(f.Topics) > 0
}
