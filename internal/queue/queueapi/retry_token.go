package queueapi

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"regexp"
	"strconv"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/internal/queue"
	"github.com/fanfold/fanfold/internal/queue/catalog"
	"github.com/fanfold/fanfold/internal/queue/jobs"
	"github.com/fanfold/fanfold/protocol"
)

// A RetryToken lets a client repeat a publish without storing its messages twice. It uses the check that partitions
// have for Kafka's idempotent producers, so it costs no round trip and the gateway remembers nothing: the token's name
// determines a producer id, its number is the producer's epoch, and a request writes one batch to each partition, whose
// sequence is a checksum of the messages.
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

// tokenProducerPrefix is the first byte of the producer ids of tokens, by which partitions recognize them. Schedules have
// the next one, and the ids that a cluster hands out are far lower.
const tokenProducerPrefix = 0x7d

// producer is how the batches of one request are marked.
type producer struct {
	id    int64
	epoch int16

	reader func(context.Context) jobs.Node // reads the batches of earlier tries
	// avoided is a partition without a leader, or -1. Its messages are refused at once, so that those without a key
	// can go to another partition with the next token.
	avoided int32
}

var errTokenUsed = errorf(Conflict, "this request has stored nothing, because its retry token, or one with a higher number, was used for other messages; "+
	"if it is a retry, an earlier try may be stored, and if it is a new request, raise the token's number")

// producerIn includes the user, so that nobody can suppress another user's messages. It includes the number of
// partitions, because with more of them a different batch could reach a partition and pass for the repeat.
func (token RetryToken) producerIn(t *cluster.Topic, c Caller) producer {
	sum := sha256.Sum256(fmt.Appendf(nil, "%s %d %s", token.name, len(t.Partitions), c.Principal.Name))
	sum[0] = tokenProducerPrefix
	return producer{id: int64(binary.BigEndian.Uint64(sum[:])), epoch: token.number, avoided: -1}
}

// repeatTransit allows for a repeat that is slower than its first try, and for the time between the proposal of a
// topic's growth and the growth itself.
const repeatTransit = 2 * time.Second

// PublishWithToken is Publish for a request that may be repeated. The messages of a partition succeed or fail together.
// age is the time since the first try if an earlier request may have stored them, and otherwise nil.
func (s *Service) PublishWithToken(ctx context.Context, c Caller, topic string, messages []Message, token RetryToken, age *time.Duration) ([]Published, error) {
	if _, err := s.enterWith(c, topic, messages); err != nil {
		return nil, err
	}
	t, err := s.topicOf(ctx, topic)
	if err != nil {
		return nil, err
	}
	isRepeat := age != nil
	if isRepeat {
		err = s.checkRepeat(t, *age+repeatTransit)
	} else {
		err = s.checkFirstTry(t)
	}
	if err != nil {
		return nil, err
	}
	from := token.producerIn(t, c)
	// A repeat must choose the same partition, and the next token chooses the next one.
	withoutKey := int32((from.id + int64(from.epoch)) % int64(len(t.Partitions)))
	if !isRepeat && !s.queues.HasLeader(t.ID, withoutKey) && s.queues.HasLeader(t.ID, s.anyPartition(t)) {
		from.avoided = withoutKey
	}
	from.reader = func(ctx context.Context) jobs.Node { return s.Cluster(ctx, Itself(c.Listener)) }
	return s.publishAll(ctx, &publishing{topic: t, messages: messages, producer: &from}, withoutKey, (*publishing).sendWithToken)
}

// checkRepeat refuses a repeat if the partitions might not recognize a first try that is up to age old.
func (s *Service) checkRepeat(t *cluster.Topic, age time.Duration) error {
	const refusal = "the publish is not repeated, because a job could run twice: "
	if s.queues.HasGrown(t, age) {
		return errorf(Conflict, refusal+"partitions were added to topic %q around the first attempt, or since", t.Name)
	}
	mirror, _ := catalog.MirrorState(s.queues.Image(), t.Name)
	if mirror.Promoted() && s.queues.WallClock().Now().Sub(time.UnixMilli(mirror.PromotedMillis)) <= age {
		return errorf(Conflict, refusal+"topic %q was a mirror at the first attempt, which may have been copied from its source", t.Name)
	}
	if kept := s.queues.ProducerExpiration(); age >= kept {
		return errorf(Conflict, refusal+"retry tokens are kept for %v (producer.id.expiration.ms)", kept)
	}
	return nil
}

// backlogAfterStall is how long after a stall a node may still read requests that were sent during it.
const backlogAfterStall = 5 * time.Second

// checkFirstTry refuses a request that may have waited in a frozen node while the topic grew. Its client may have
// repeated it at another node before that growth.
func (s *Service) checkFirstTry(t *cluster.Topic) error {
	now := time.Now()
	stalls := s.queues.Clock()
	if now.Sub(stalls.Woke(now)) <= backlogAfterStall && s.queues.HasGrown(t, stalls.Total(now)+backlogAfterStall+repeatTransit) {
		return errorf(Unavailable, "the message is not stored: partitions were added to topic %q while this node was frozen; try again", t.Name)
	}
	return nil
}

// sendWithToken sends all messages of one partition as one batch.
func (p *publishing) sendWithToken(ctx context.Context, number int32, indexes []int) {
	if number == p.producer.avoided {
		p.setResults(number, indexes, queue.Published{}, protocol.Errorf(kerr.LeaderNotAvailable,
			"the message is not stored: partition %d has no leader; try again with the next retry token", number))
		return
	}
	stored, err := p.send(ctx, number, indexes)
	switch {
	case errors.Is(err, kerr.InvalidProducerEpoch), errors.Is(err, kerr.OutOfOrderSequenceNumber):
		err = errTokenUsed
	case err == nil && stored.Earlier:
		err = p.checkEarlier(ctx, number, stored.Offset, indexes)
	}
	p.setResults(number, indexes, stored, err)
}

// tokenChecksumLevel is the feature level from which every leader accepts a checksum as the sequence of a token's batch.
const tokenChecksumLevel = 16

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// tokenSequence returns the base sequence of a token's batch: a checksum of its keys, values and ids, or 0 below
// tokenChecksumLevel. Partitions store the sequence, so the checksum must never change.
func (p *publishing) tokenSequence(indexes []int) int32 {
	if p.queues.Image().FeatureLevel() < tokenChecksumLevel {
		return 0
	}
	var sum uint32
	for _, index := range indexes {
		m := &p.messages[index]
		sum = addToChecksum(sum, m.Key)
		sum = addToChecksum(sum, m.Value)
		if m.ID != nil {
			sum = addToChecksum(sum, m.ID)
		}
	}
	return int32(sum>>2) + 1 // never 0, and the batch's sequences do not wrap around
}

// addToChecksum mixes the field's length in first, so that an empty field changes the sum too.
func addToChecksum(sum uint32, field []byte) uint32 {
	const multiplier = 0x9e3779b1 // odd, so it loses no bit of the sum
	return crc32.Update((sum+uint32(len(field))+1)*multiplier, castagnoli, field)
}

// checkEarlier compares messages with the batch that an earlier try has stored, and gives their results its timestamp.
// That batch may have no checksum. Both comparisons leave out headers, because a proxy may add a new trace to each try.
func (p *publishing) checkEarlier(ctx context.Context, number int32, first int64, indexes []int) error {
	ctx, release := context.WithCancel(ctx)
	defer release()
	log := &jobs.Log{Topic: p.topic.Name, ID: p.topic.ID}
	batch, err := p.producer.reader(ctx).Read(ctx, jobs.Fetch{Log: log, Partition: number, Offset: first, Bytes: 1})
	if err != nil && !errors.Is(err, kerr.OffsetOutOfRange) {
		return protocol.Errorf(kerr.RequestTimedOut, "an earlier try is stored, but cannot be read: %v; send it again with the same retry token", err)
	}
	for _, index := range indexes {
		p.results[index].Identity.PublishedMillis = 0 // unknown, if its record has been deleted
	}
	for _, r := range batch.Records {
		if r.Offset < first || r.Offset >= first+int64(len(indexes)) {
			continue
		}
		index := indexes[r.Offset-first]
		if m := &p.messages[index]; !bytes.Equal(r.Key, m.Key) || !bytes.Equal(r.Value, m.Value) {
			return errTokenUsed
		}
		p.results[index].Identity.PublishedMillis = r.Timestamp.UnixMilli()
	}
	return nil
}
