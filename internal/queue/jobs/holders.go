package jobs

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/formats/setting"
)

// holderOf returns the holder of a dead-letter topic: the queue whose group has the topic's name. The holder
// records which dead letters are finished.

func holderOf(topic string) Queue { return Queue{Topic: topic, Group: topic} }

// rulesOf returns a queue's facts, including the configs that govern dead letters and redrives.
func rulesOf(ctx context.Context, c Cluster, q Queue) (*Facts, error) {
	names := []string{setting.DeadLetters, setting.DeadLettersTo, setting.Order, setting.ReplaceWaiting, setting.MaxJobs, setting.MaxBytes, setting.Overflow}
	return c.Facts(ctx, q, Want{Details: queuewire.Details{Configs: true, ConfigNames: names}})
}

func configsDenied(q Queue) error {
	return Denied(kerr.GroupAuthorizationFailed, "describe-configs group "+q.Group)
}

// deadLetterTargets is where the dead letters of a queue go.
type deadLetterTargets struct {
	// topics lists the current dead-letter topics. There can be several if AMQP routes the dead letters.
	topics []string
	// router names the AMQP exchange or queue that routes them, or is empty.
	router string
	// former lists the topics that received them before a setting or policy changed.
	former []string
	// hidden is set if there are further topics that the user may not see.
	hidden error
}

// deadLetterTargetsOf asks the brokers where a queue's dead letters go. Record headers are not used, because any client
// can forge them.
func deadLetterTargetsOf(ctx context.Context, c Cluster, q Queue) (none deadLetterTargets, _ error) {
	f, err := rulesOf(ctx, c, q)
	switch {
	case err != nil || f.NoDeadLetters && len(f.FormerTargets) == 0:
		return none, err
	case f.ConfigsHidden:
		return none, configsDenied(q)
	}
	p := deadLetterTargets{former: f.FormerTargets}
	name := f.Config(setting.DeadLetters)
	switch {
	case name == "":
		return p, nil
	case f.Config(setting.DeadLettersTo) != setting.ToRouter:
		p.topics = []string{name}
		return p, nil
	}
	p.router = name
	if to := ConfigList(f.Configs).Find(setting.DeadLettersTo); to.Policy && to.Own != setting.ToRouter {
		p.former = append(p.former, ConfigList(f.Configs).Find(setting.DeadLetters).Own)
	}
	if f, err = c.Facts(ctx, q, Want{RoutedTo: true}); err != nil {
		return none, err
	}
	p.topics = f.RoutedTo
	if f.RoutesHidden {
		p.hidden = queuewire.Fail(kerr.GroupAuthorizationFailed, "",
			"AMQP routes dead letters of %s by %s to a queue that you may not see; you need permission to describe its topic and its group", q, name)
	}
	return p, nil
}

var errTargetsHidden = queuewire.Fail(kerr.PolicyViolation, "", "you may not describe any queue that receives its dead letters")

// deadTopics returns the topics that may have dead letters of a queue. With an error, there may be more.
func deadTopics(ctx context.Context, c Cluster, q Queue) ([]string, error) {
	p, err := deadLetterTargetsOf(ctx, c, q)
	if p.hidden != nil {
		err = p.hidden
	} else if len(p.topics) == 0 && p.router != "" {
		err = Explained(fmt.Sprintf("AMQP routes its dead letters to %s, and you may not describe any queue there", p.router), errTargetsHidden)
	}
	for _, topic := range p.former {
		if topic != "" && !slices.Contains(p.topics, topic) {
			p.topics = append(p.topics, topic)
		}
	}
	return p.topics, err
}

func noDeadLettersError(q Queue) error {
	return queuewire.Fail(kerr.PolicyViolation, "", "%s keeps no dead letters", q)
}

// These suffixes end the messages of queuewire.NoHolder and queuewire.SeveralHolders errors. The command line
// substitutes its own advice.
const (
	ByCreatingAgain = " by creating the queue again"
	WithParameter   = " with the parameter from"
)

// holders is like deadLetterTargetsOf, but for changing dead letters. It fails unless there is at least one topic, and each
// topic has a holder.
func holders(ctx context.Context, c Cluster, q Queue) (none deadLetterTargets, _ error) {
	p, err := deadLetterTargetsOf(ctx, c, q)
	switch {
	case err != nil:
		return none, err
	case len(p.topics) == 0 && p.hidden != nil:
		return none, p.hidden
	case len(p.topics) == 0 && p.router != "":
		return none, fmt.Errorf("%w: AMQP routes them to %s, and the brokers list no queue there that you may describe", noDeadLettersError(q), p.router)
	case len(p.topics) == 0:
		return none, noDeadLettersError(q)
	}
	for _, name := range p.topics {
		if _, err := factsWithTopic(ctx, c, holderOf(name), Want{}); errors.Is(err, kerr.GroupIDNotFound) {
			return none, queuewire.Fail(kerr.PolicyViolation, queuewire.NoHolder, "it is not known which dead letters in %s are new; start tracking them%s", name, ByCreatingAgain)
		} else if err != nil {
			return none, err
		}
	}
	return p, nil
}

// chooseHolder returns the dead-letter topic named by from, which may be empty if the queue has only one. from may
// also name any other dead-letter topic, because the queue may have used it earlier, or it may have been restored.
func chooseHolder(ctx context.Context, c Cluster, q Queue, from string) (string, error) {
	p, err := holders(ctx, c, q)
	topics := p.topics
	switch {
	case from == "" && len(topics) == 1:
		return topics[0], nil
	case slices.Contains(topics, from):
		return from, nil
	case from != "":
		if ok, err := isDeadLetterTopic(ctx, c, from); ok || err != nil {
			return from, err
		}
	}
	if err != nil {
		return "", err
	}
	wrong := ""
	if from != "" {
		wrong = fmt.Sprintf("%s is not a queue with dead letters; ", from)
	}
	return "", queuewire.Fail(kerr.PolicyViolation, queuewire.SeveralHolders, "%sthe dead letters of %s are in: %s; choose one of these queues%s",
		wrong, q, strings.Join(slices.Sorted(slices.Values(topics)), ", "), WithParameter)
}

// DeadLettersMove reports whether dead letters go to other queues, as in SQS and AMQP. The topics of
// such queues usually remove a job as soon as it is dead.
func DeadLettersMove(ctx context.Context, c Cluster, q Queue) (bool, error) {
	f, err := rulesOf(ctx, c, q)
	if err != nil {
		return false, err
	}
	if f.ConfigsHidden {
		return false, configsDenied(q)
	}
	return ConfigList(f.Configs).OwnDeadTopic() != f.Config(setting.DeadLetters), nil
}

// firstLetterIn returns a dead letter from the first records of a queue's partitions. It is nil if there is none, and after a failure.
func firstLetterIn(ctx context.Context, c Cluster, topic string) *Letter {
	f, err := factsWithTopic(ctx, c, holderOf(topic), Want{Offsets: true})
	if err != nil {
		return nil
	}
	for number, p := range f.Log.Partitions {
		fetched, _ := c.Read(ctx, Fetch{Log: f.Log, Partition: int32(number), Offset: p.Start, Bytes: ReadBytes})
		for _, r := range fetched.Records {
			if l, ok := LetterOf(r); ok {
				return &l
			}
		}
	}
	return nil
}

// isDeadLetterTopic reports whether a topic is marked as a dead-letter topic, or contains dead letters, as it may after
// a restore. It returns false for a missing topic.
func isDeadLetterTopic(ctx context.Context, c Cluster, topic string) (bool, error) {
	if err := checkDeadLetterAccess(ctx, c, topic); err != nil {
		return false, err
	}
	f, err := c.Facts(ctx, Queue{Topic: topic}, Want{Mark: true})
	if errors.Is(err, kerr.UnknownTopicOrPartition) || errors.Is(err, kerr.InvalidTopicException) {
		return false, nil
	}
	return err == nil && (f.TakesDeadLetters || firstLetterIn(ctx, c, topic) != nil), err
}

// checkDeadLetterAccess returns an error naming the permission that the user lacks to read a topic's dead letters. Without
// this check the topic would appear empty.
func checkDeadLetterAccess(ctx context.Context, c Cluster, topic string) error {
	if _, err := c.Facts(ctx, holderOf(topic), Want{}); IsDenied(err) {
		return err
	}
	if permissionsOn(ctx, c, topic).Unreadable {
		return Denied(kerr.TopicAuthorizationFailed, "read topic "+topic)
	}
	return nil
}
