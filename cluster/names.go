package cluster

import (
	"strings"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/fanfold/fanfold/internal/tree"
	"github.com/fanfold/fanfold/protocol"
)

// MaxTopicName is the largest length of a topic's name in bytes. It leaves room for the
// partition's number in the name of a directory.
const MaxTopicName = 249

// ValidateTopicName returns INVALID_TOPIC_EXCEPTION unless the name is one that
// Kafka allows: 1 to 249 of a-z, A-Z, 0-9, '.', '_' and '-', but not "." and
// "..".
func ValidateTopicName(name string) error { return nameError(name) }

func nameError(name string) error {
	switch {
	case name == "":
		return protocol.Errorf(kerr.InvalidTopicException, "Topic name is invalid: it is empty")
	case name == "." || name == "..":
		return protocol.Errorf(kerr.InvalidTopicException, "Topic name is invalid: '%s' is not allowed", name)
	case len(name) > MaxTopicName:
		return protocol.Errorf(kerr.InvalidTopicException,
			"Topic name is invalid: its length of %d is longer than the max allowed length %d: '%s…'", len(name), MaxTopicName, name[:32])
	}
	for at := range len(name) {
		if !legalInName(name[at]) {
			return protocol.Errorf(kerr.InvalidTopicException,
				"Topic name is invalid: %q contains one or more characters other than ASCII alphanumerics, '.', '_' and '-': the first is at %d", name, at)
		}
	}
	return nil
}

func legalInName(c byte) bool {
	switch {
	case c >= 'a' && c <= 'z', c >= 'A' && c <= 'Z', c >= '0' && c <= '9':
		return true
	default:
		return c == '.' || c == '_' || c == '-'
	}
}

// foldName maps names that collide to one.
func foldName(name string) string { return strings.ReplaceAll(name, ".", "_") }

// Collides reports whether there is a topic whose name differs from this one at most in '.' and '_'.
func (i *Image) Collides(name string) bool {
	_, found := tree.Get(i.folded, foldName(name))
	return found
}
