package sns

import (
	"cmp"
	"slices"
	"strings"

	"github.com/fanfold/fanfold/internal/files/declared"
	"github.com/fanfold/fanfold/internal/gateway/aws"
	"github.com/fanfold/fanfold/internal/gateway/sqs"
	"github.com/fanfold/fanfold/internal/queue/queueapi"
)

// Export passes all topics and subscriptions to add. It returns comments on what it leaves out, and whether ACLs hide a topic.
// For a mirror, salts is not nil. It gets the salt of each topic, and subscriptions that deliver nothing are left out.
func Export(queues *queueapi.Service, l aws.Local, salts map[string]string, add func(declared.Thing) bool) (comments []declared.Comment, hidden bool) {
	g, defs := &Gateway{}, queues.Definitions()
	for key := range defs.Prefix(topicPrefix) {
		t := g.topicIn(defs, key[len(topicPrefix):])
		if t == nil {
			continue
		}
		if !queues.May(l.Caller, need(queueapi.OpDescribe, t.name())) {
			hidden = true
			continue
		}
		l.Region = t.Region
		name := aws.NameIn(t.Region, t.name())
		exported := &declared.SNSTopic{Resource: declared.Resource{Name: name, Region: t.Region, Attributes: t.Attributes, Tags: t.Tags}}
		add(exported)
		if salts != nil {
			salts[declared.EntryOf(exported).ID()] = t.Salt
		}
		for _, s := range slices.SortedFunc(g.subscriptionsIn(defs, t.name()), func(a, b *subscription) int { return cmp.Compare(a.Endpoint, b.Endpoint) }) {
			out := &declared.Subscription{Topic: name, Region: t.Region, Attributes: s.Attributes}
			if s.isHTTP() {
				out.URL = declared.PublicURL(s.Endpoint)
			} else {
				out.Queue = strings.TrimPrefix(s.Endpoint, localARN(l, "sqs", ""))
			}
			switch queue, _ := queueName(l.Home, s.Endpoint); {
			case s.State == deleted:
			case salts != nil && (s.State == pending || queues.Stopped(defs, s.key) != nil):
				comments = append(comments, declared.CommentOn(out, "is left out, because it is not confirmed, or its owner is deleted or lacks a permission"))
			case s.isHTTP() && out.URL != s.Endpoint:
				comments = append(comments, declared.HasSecretURL.On(out))
			case !s.isHTTP() && !defs.Queue(sqs.QueueOf(queue)).Works():
				comments = append(comments, declared.CommentOn(out, "is left out, because the file has no queue %s", queue))
			default:
				add(out)
			}
		}
	}
	return comments, hidden
}

// OwnsQueue reports whether a queue belongs to a topic or a subscription, which creates it.
func OwnsQueue(e queueapi.Entry) bool { return e.VirtualHost == ownHost }
