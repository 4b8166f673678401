package queue

import (
	"context"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/formats/setting"
	"github.com/fanfold/fanfold/internal/queue/catalog"
	"github.com/fanfold/fanfold/internal/queue/limiter"
	"github.com/fanfold/fanfold/internal/queue/share"
	"github.com/fanfold/fanfold/protocol/record"
)

// Stored is a committed record, without its value.
type Stored struct {
	Partition int32
	Offset    int64
	Timestamp int64
	Key       []byte
	Headers   []record.RecordHeader
}

// Deduplicates reports whether a queue finds duplicates.
func (s *Service) Deduplicates(q queuewire.Queue) bool {
	e := catalog.LookUp(s.node.Image(), q)
	return e.Works() && setting.Of(setting.DedupWindow).On(e.Configs)
}

// FindFirsts claims the ids of records for a group, as the leaders of their partitions will. It
// replaces the partition and offset of each duplicate by those of the first record with its id.
func (s *Service) FindFirsts(ctx context.Context, group string, topic [16]byte, records []Stored) error {
	c := s.configOf(share.Key{Group: group, Topic: topic})
	dedup := dedupOf(&c)
	claims, of := &limiter.Claims{Group: group, Topic: topic, Window: dedup.Window}, []*Stored{}
	for i := range records {
		r := &records[i]
		if claim, ok, _ := s.Hub.ClaimOf(dedup, limiter.Place{Partition: r.Partition, Offset: r.Offset}, r.Key, r.Headers, r.Timestamp); ok {
			claims.Claims, of = append(claims.Claims, claim), append(of, r)
		}
	}
	if len(of) == 0 || dedup.Window == 0 {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, publishWithin)
	defer cancel()
	firsts, err := s.limiters.Claim(ctx, claims)
	for i, first := range firsts {
		of[i].Partition, of[i].Offset = first.Partition, first.Offset
	}
	return err
}
