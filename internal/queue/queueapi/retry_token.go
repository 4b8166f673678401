package queueapi

import (
	"context"
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"regexp"
	"strconv"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/protocol"
)

// A RetryToken lets a client repeat a publish without storing its messages twice. It uses the check that partitions
// have for Kafka's idempotent producers, so it costs no round trip and the gateway remembers nothing: the token's name
// determines a producer id, its number is the producer's epoch, and a request writes one batch to each partition, at
// sequence 0.
//
// A client raises the number for each new request, and uses a name for one request at a time. A repeat must have the
// same messages, except that it may leave out those whose result was certain. Such results always cover a whole
// partition, so a partition gets the same batch again, or none.
type RetryToken struct {
	name   string
	number int16
}

var retryTokenForm = regexp.MustCompile(`^([\w-]{16,64})\.(\d{1,5})$`)

// ParseRetryToken reads a token of the form NAME.NUMBER.
func ParseRetryToken(text string) (RetryToken, error) {
	if parts := retryTokenForm.FindStringSubmatch(text); parts != nil {
		if number, err := strconv.ParseInt(parts[2], 10, 16); err == nil {
			return RetryToken{parts[1], int16(number)}, nil
		}
	}
	return RetryToken{}, errorf(Invalid, "the retry token is %.80q; write 16 to 64 random letters or digits, a dot, and a number from 0 to 32767", text)
}

// tokenProducerPrefix is the first byte of the producer ids of tokens. Schedules have the next one, and the ids that a
// cluster hands out are far lower.
const tokenProducerPrefix = 0x7d

// producer is how the batches of one request are marked.
type producer struct {
	id    int64
	epoch int16
}

// producerIn includes the user, so that nobody can suppress another user's messages. It includes the number of
// partitions, because with more of them a different batch could reach a partition and pass for the repeat.
func (token RetryToken) producerIn(t *cluster.Topic, c Caller) producer {
	sum := sha256.Sum256(fmt.Appendf(nil, "%s %d %s", token.name, len(t.Partitions), c.Principal.Name))
	sum[0] = tokenProducerPrefix
	return producer{int64(binary.BigEndian.Uint64(sum[:])), token.number}
}

// PublishWithToken is Publish for a request that may be repeated. The messages of a partition succeed or fail together.
// isRepeat says that an earlier request may have stored them. Their results then have no identity, because the
// timestamp of that request is not known.
func (s *Service) PublishWithToken(ctx context.Context, c Caller, topic string, messages []Message, token RetryToken, isRepeat bool) ([]Published, error) {
	if _, err := s.enterWith(c, topic, messages); err != nil {
		return nil, err
	}
	t, err := s.topicOf(ctx, topic)
	if err != nil {
		return nil, err
	}
	from := token.producerIn(t, c)
	// A repeat must choose the same partition, and the next token chooses the next one.
	withoutKey := int32((from.id + int64(from.epoch)) % int64(len(t.Partitions)))
	p := publishing{topic: t, messages: messages, producer: &from}
	if !isRepeat && !s.queues.HasLeader(t.ID, withoutKey) && s.queues.HasLeader(t.ID, s.anyPartition(t)) {
		p.refuseWithoutKey = classify(protocol.Errorf(kerr.LeaderNotAvailable,
			"the message is not stored: partition %d has no leader; try again with the next retry token", withoutKey), Unavailable)
	}
	results, err := s.publishAll(ctx, &p, withoutKey)
	for i := range results {
		if isRepeat && !results[i].Duplicate {
			results[i].Identity.PublishedMillis = 0
		}
	}
	return results, err
}
