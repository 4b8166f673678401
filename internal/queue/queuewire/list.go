package queuewire

import (
	"encoding/json"
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"
)

const tagGroupFilter = 10000 // of a ListGroups request: a GroupFilter, as JSON

// A filter beyond these limits is ignored.
const (
	maxFilterBytes  = 16 << 10
	maxFilterTopics = 16
)

// GroupFilter narrows ListGroups to the share groups that have to do with some topics. Brokers that
// do not know it list all groups.
type GroupFilter struct {
	// Topics selects the groups that read one of them, or that write their dead letters to it.
	Topics []string `json:"topics"`
	// Groups are listed too. Their names need not be UTF-8.
	Groups [][]byte `json:"groups,omitempty"`
}

// Names reports whether a group is among Groups.
func (f GroupFilter) Names(group string) bool {
	return slices.ContainsFunc(f.Groups, func(name []byte) bool { return string(name) == group })
}

// Set adds the filter to a request.
func (f GroupFilter) Set(request *kmsg.Tags) {
	value, _ := json.Marshal(f) // it has only texts
	request.Set(tagGroupFilter, value)
}

// GroupFilterOf reads what Set has added.
func GroupFilterOf(request *kmsg.Tags) (f GroupFilter, ok bool) {
	request.Each(func(tag uint32, value []byte) {
		if tag == tagGroupFilter && len(value) <= maxFilterBytes {
			ok = json.Unmarshal(value, &f) == nil && len(f.Topics) <= maxFilterTopics
		}
	})
	return f, ok
}
