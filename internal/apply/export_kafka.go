package apply

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/internal/admin"
	"github.com/fanfold/fanfold/internal/auth/acl"
	"github.com/fanfold/fanfold/internal/files/declared"
)

// kafkaExportParts make an export with Kafka's own requests, for brokers that take no FileCall.
var kafkaExportParts = []exportPart{
	{"cluster", commentOnBrokers},
	{"topics", checkNoTopicIsHidden},
	{"topics", exportKafkaTopics},
	{"quotas", exportQuotas},
	{"users", exportUsers},
}

// commentsOnKafka describe what every export from Apache Kafka omits.
var commentsOnKafka = []declared.Comment{
	{Part: "cluster", Text: "these brokers are Apache Kafka, so queues, the configs of groups and subscriptions to metrics are left out"},
	{Part: "topics", Text: "replication factors are left out, so each topic gets the usual one of the new cluster"},
	{Part: "users", Text: "super users are left out, and so are users who have neither an ACL nor a password for SCRAM"},
}

// commentOnBrokers adds comments for the broker settings that clients depend on. They are not exported as entries,
// because the exported topics already include their values and some would be wrong for Fanfold.
func commentOnBrokers(ctx context.Context, c *admin.Client, into *FileAnswer) error {
	brokers, err := c.Admin.ListBrokers(ctx)
	if err != nil {
		return c.Explain(ctx, "list the brokers", err)
	}
	described, err := admin.DescribeBrokers(ctx, c, brokers.NodeIDs())
	if err != nil {
		return err
	}
	texts := map[string]bool{}
	for _, broker := range described {
		for _, config := range broker.Changed() {
			if config.Value != nil && concernsClients(config.Name) {
				texts[fmt.Sprintf("the brokers' setting %s=%s is left out", config.Name, *config.Value)] = true
			}
		}
	}
	for _, text := range slices.Sorted(maps.Keys(texts)) {
		into.Comments = append(into.Comments, declared.Comment{Part: "cluster", Text: text})
	}
	return nil
}

func concernsClients(name string) bool {
	others := []string{"auto.create.topics.enable", "delete.topic.enable", "offsets.retention.minutes", "transaction.max.timeout.ms"}
	return affectsEntries(name) || slices.Contains(others, name)
}

// topicsPerDescribe is how many topics one DescribeConfigs names. Its response has about 2 KiB for each.
const topicsPerDescribe = 500

// tieringTopic is Kafka's own, although Metadata does not mark it as internal.
const tieringTopic = "__remote_log_metadata"

func exportKafkaTopics(ctx context.Context, c *admin.Client, into *FileAnswer) error {
	topics, err := c.Admin.ListTopics(ctx)
	if err == nil {
		delete(topics, tieringTopic)
		err = topics.Error()
	}
	if err != nil {
		return c.Explain(ctx, "list topics", err)
	}
	var hidden []string
	// remarks maps each remark to the topics that it applies to.
	remarks := map[string][]string{}
	for names := range slices.Chunk(topics.Names(), topicsPerDescribe) {
		described, err := describeTopicConfigs(ctx, c, names)
		if err != nil {
			return err
		}
		for _, name := range names {
			carried, err := carriedConfigs(name, described[name])
			if errors.Is(err, kerr.TopicAuthorizationFailed) {
				hidden = append(hidden, name)
				continue
			}
			if err != nil {
				return err
			}
			into.File.Add(&declared.Topic{Name: name, Partitions: int32(len(topics[name].Partitions)), Configs: carried.Set})
			for _, l := range carried.LeftOut {
				remarks[l.String()] = append(remarks[l.String()], name)
			}
		}
	}
	for _, text := range slices.Sorted(maps.Keys(remarks)) {
		into.Comments = append(into.Comments, commentOnTopics(remarks[text], text))
	}
	if len(hidden) > 0 {
		return hiddenError("describe-configs on " + topicsText(hidden))
	}
	return nil
}

func describeTopicConfigs(ctx context.Context, c *admin.Client, names []string) (map[string]kmsg.DescribeConfigsResponseResource, error) {
	req := kmsg.NewPtrDescribeConfigsRequest()
	for _, name := range names {
		req.Resources = append(req.Resources, kmsg.DescribeConfigsRequestResource{ResourceType: kmsg.ConfigResourceTypeTopic, ResourceName: name})
	}
	resp, err := req.RequestWith(ctx, c)
	if err != nil {
		return nil, c.Explain(ctx, "describe the configs of topics", err)
	}
	byName := map[string]kmsg.DescribeConfigsResponseResource{}
	for _, r := range resp.Resources {
		byName[r.ResourceName] = r
	}
	return byName, nil
}

func carriedConfigs(topic string, described kmsg.DescribeConfigsResponseResource) (carried admin.CarriedConfigs, err error) {
	if err = kerr.ErrorForCode(described.ErrorCode); err == nil {
		carried, err = admin.CarryConfigs(described.Configs)
	}
	if err != nil {
		return carried, fmt.Errorf("export topic %s: %w", topic, err)
	}
	return carried, nil
}

// commentOnTopics returns one comment for all the named topics, because a vendor's broker may set dozens of proprietary
// configs on every topic.
func commentOnTopics(names []string, text string) declared.Comment {
	if len(names) == 1 {
		return declared.CommentOn(&declared.Topic{Name: names[0]}, "differs: %s", text)
	}
	return declared.Comment{Part: "topics", Text: topicsText(names) + " differ: " + text}
}

// topicsText names the first few of some topics.
func topicsText(names []string) string {
	const named = 5
	switch {
	case len(names) == 1:
		return "topic " + names[0]
	case len(names) > named:
		return fmt.Sprintf("topics %s and %d more", strings.Join(names[:named], ", "), len(names)-named)
	}
	return "topics " + strings.Join(names, ", ")
}

// hiddenError names the permission whose absence hides topics from an export. The visible topics have still been
// exported.
type hiddenError string

func (e hiddenError) Error() string {
	return "a part would pass for the whole, so an export needs " + string(e) + "; --partial exports what you may see"
}

// anyTopic is a name that only a rule for all topics is likely to cover.
const anyTopic = "-any-topic-"

// checkNoTopicIsHidden fails if ACLs may hide topics, which Kafka silently omits from listings. When a topic is
// requested by name, Kafka checks permission before existence. The function therefore probes each ACL's name or prefix,
// and one name that no ACL mentions.
func checkNoTopicIsHidden(ctx context.Context, c *admin.Client, _ *FileAnswer) error {
	filter := admin.EveryACL()
	filter.Type = acl.Topic
	rules, err := admin.ListACLs(ctx, c, filter)
	switch {
	case errors.Is(err, kerr.SecurityDisabled):
		return nil
	case errors.Is(admin.CodeOf(err), kerr.ClusterAuthorizationFailed): // exportUsers reports it
	case err != nil:
		return err
	}
	names := map[string]bool{anyTopic: true}
	for _, r := range rules {
		names[r.Name] = true
	}
	delete(names, acl.Any)
	req := kmsg.NewPtrMetadataRequest() // it allows no creation of topics
	for _, name := range slices.Sorted(maps.Keys(names)) {
		req.Topics = append(req.Topics, kmsg.MetadataRequestTopic{Topic: &name})
	}
	resp, err := req.RequestWith(ctx, c)
	if err != nil {
		return c.Explain(ctx, "check permissions on topics", err)
	}
	if slices.ContainsFunc(resp.Topics, func(t kmsg.MetadataResponseTopic) bool { return t.ErrorCode == kerr.TopicAuthorizationFailed.Code }) {
		return hiddenError("describe on all topics")
	}
	return nil
}
