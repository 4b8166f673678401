package catalog

import (
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"strings"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/host"
)

// Name is what another protocol calls a queue. Both parts may be any bytes. docs/reference/records.md
// shows which topic a name gets.
type Name struct {
	VirtualHost string // "" and "/" are the default one
	Name        string
}

const (
	namePrefix    = "v."
	nameSeparator = "--."
	nameEscape    = "--" // before the two hex digits of a byte
	nameHash      = "--x"

	// maxNameBytes leaves room for "dlq." in the name of a topic. A virtual host may take maxHostBytes of it.
	maxNameBytes = 245
	maxHostBytes = 100

	// groupSeparator is in the name of a queue whose group has another name than its topic.
	groupSeparator = "~"
)

// The names that gateways give to queues.
const (
	// DelayHost is the virtual host of delay queues. A dot and another virtual host may follow.
	DelayHost = "fanfold.delayed"
	// SNSHost is the virtual host of the queues that SNS keeps for itself.
	SNSHost = "fanfold.sns"
	// RegionSeparator follows the region in the name of an SQS queue or SNS topic outside the home region.
	RegionSeparator = ".-"
)

// Queue returns the topic and the group of a name. Different names get different topics, and ACLs name these.
func (n Name) Queue() queuewire.Queue {
	if n.isPlain() {
		return queuewire.Queue{Topic: n.Name, Group: n.Name}
	}
	return n.escapedQueue()
}

func (n Name) escapedQueue() queuewire.Queue {
	topic := TopicPrefix(n.VirtualHost)
	topic += shortened(escapeName(n.Name), maxNameBytes-len(topic))
	return queuewire.Queue{Topic: topic, Group: topic}
}

// TopicPrefix returns how the topics of a virtual host begin, and no others. In the default one, names
// that are valid for topics have no prefix.
func TopicPrefix(virtualHost string) string {
	return namePrefix + shortened(escapeName(unlessDefault(virtualHost)), maxHostBytes) + nameSeparator
}

// Free returns the topic and the group for a new queue with this name. If another topic differs from the name only
// in '.' and '_', it gets the topic that it would have with other characters.
func (n Name) Free(image *cluster.Image) queuewire.Queue {
	if n.isPlain() && image.Topic(n.Name) == nil && image.Collides(n.Name) {
		return n.escapedQueue()
	}
	return n.Queue()
}

// WithGroup returns the queue that a name of the form topic~group stands for.
func (n Name) WithGroup() (q queuewire.Queue, ok bool) {
	q.Topic, q.Group, ok = strings.Cut(n.Name, groupSeparator)
	return q, ok && unlessDefault(n.VirtualHost) == ""
}

// LookUpName returns the queue with a name, if it works. Otherwise the Entry is zero.
func LookUpName(image *cluster.Image, n Name) Entry {
	if e := LookUp(image, n.Queue()); e.Works() {
		return e
	}
	q, other := n.WithGroup()
	if n.isPlain() {
		q, other = n.escapedQueue(), true
	}
	if e := LookUp(image, q); other && e.Works() {
		return e
	}
	return Entry{}
}

// FullName undoes LookUpName.
func (e Entry) FullName() Name {
	if e.Group == e.Topic && e.Name != "" {
		return Name{e.VirtualHost, e.Name}
	}
	return Name{Name: e.Topic + groupSeparator + e.Group}
}

// NameOf returns the name that has this topic, which need not exist. The default virtual host is "".
func NameOf(image *cluster.Image, topic string) (Name, bool) {
	if e := LookUp(image, queuewire.Queue{Topic: topic, Group: topic}); e.Queue != nil && e.Name != "" {
		return e.FullName(), true
	}
	return ParseName(topic)
}

func nameOf(topic, kept string) (Name, bool) {
	if n, ok := ParseName(topic); ok {
		return n, true
	}
	n := unescaped(kept)
	return n, n.Queue().Topic == topic || kept != "" && n.escapedQueue().Topic == topic
}

// ParseName returns the name that has this topic. It fails for a name that was shortened.
func ParseName(topic string) (Name, bool) {
	n := Name{Name: topic}
	if !n.isPlain() {
		n = unescaped(topic)
	}
	return n, n.Queue().Topic == topic
}

// isPlain reports whether the name is that of its topic. Topics may not differ only in '.' and '_', so
// the separator is reserved in both forms.
func (n Name) isPlain() bool {
	return unlessDefault(n.VirtualHost) == "" && len(n.Name) <= maxNameBytes && cluster.ValidateTopicName(n.Name) == nil &&
		!host.IsInternalTopic(n.Name) && !strings.Contains(strings.ReplaceAll(n.Name, "_", "."), nameSeparator)
}

func unlessDefault(virtualHost string) string {
	if virtualHost == "/" {
		return ""
	}
	return virtualHost
}

// Escaped returns the value of the config setting.Name.
func (n Name) Escaped() string {
	return namePrefix + escapeName(unlessDefault(n.VirtualHost)) + nameSeparator + escapeName(n.Name)
}

// unescaped undoes Escaped. For other text it returns some name, so callers map that again.
func unescaped(text string) Name {
	virtualHost, name, _ := strings.Cut(strings.TrimPrefix(text, namePrefix), nameSeparator)
	return Name{unescapeName(virtualHost), unescapeName(name)}
}

// escapeName keeps letters, digits, dots, and each hyphen that follows no other.
func escapeName(name string) string {
	var b []byte
	for i, c := range []byte(name) {
		switch {
		case 'a' <= c && c <= 'z', 'A' <= c && c <= 'Z', '0' <= c && c <= '9', c == '.', c == '-' && (i == 0 || name[i-1] != '-'):
			b = append(b, c)
		default:
			b = fmt.Appendf(b, "%s%02X", nameEscape, c)
		}
	}
	return string(b)
}

func unescapeName(text string) string {
	var b []byte
	for text != "" {
		if digits, ok := strings.CutPrefix(text, nameEscape); ok && len(digits) >= 2 {
			if c, err := hex.DecodeString(digits[:2]); err == nil {
				b, text = append(b, c...), digits[2:]
				continue
			}
		}
		b, text = append(b, text[0]), text[1:]
	}
	return string(b)
}

// shortened replaces the end of a text that is too long by a hash of all of it.
func shortened(text string, most int) string {
	if len(text) <= most {
		return text
	}
	sum := sha256.Sum256([]byte(text))
	end := nameHash + hex.EncodeToString(sum[:16])
	return text[:most-len(end)] + end
}
