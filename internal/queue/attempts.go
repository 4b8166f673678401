package queue

import (
	"context"
	"encoding/binary"
	"slices"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/internal/binread"
	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/node"
	"github.com/fanfold/fanfold/internal/peercall"
	"github.com/fanfold/fanfold/internal/queue/share"
)

// AttemptsLevel is the feature level at which histories, isolation and the ids of takes begin.
const AttemptsLevel = 13

func recordsAttempts(image *cluster.Image) bool { return image.FeatureLevel() >= AttemptsLevel }

// RecordsAttempts reports whether the cluster has reached AttemptsLevel.
func (s *Service) RecordsAttempts() bool { return recordsAttempts(s.node.Image()) }

// NotAloneLevel is the feature level from which a node may send share.ExtendNotAlone to a leader. Release 0.6 would take
// that verdict for the return of a job that has not started.
const NotAloneLevel = 14

// WithdrawsAlone reports whether the cluster has reached NotAloneLevel.
func (s *Service) WithdrawsAlone() bool { return s.node.Image().FeatureLevel() >= NotAloneLevel }

// RetryNowLevel is the feature level from which a node may send peercall.RetryNow.
const RetryNowLevel = 14

// CanRetryNow reports whether the cluster has reached RetryNowLevel.
func (s *Service) CanRetryNow() bool { return s.node.Image().FeatureLevel() >= RetryNowLevel }

// historiesTogether keeps a call below 1 MiB.
const historiesTogether = 250

// RestoreHistories gives redriven jobs the histories of their dead letters. It may be repeated.
func (s *Service) RestoreHistories(ctx context.Context, k share.Key, histories []queuewire.RedrivenHistory) error {
	if !s.RecordsAttempts() {
		return nil // only a client can have written such dead letters
	}
	for some := range slices.Chunk(histories, historiesTogether) {
		var body []byte
		for _, h := range some {
			body = binary.AppendVarint(body, h.Offset)
			body = binary.AppendUvarint(body, uint64(len(h.History)))
			body = append(body, h.History...)
		}
		if _, err := peercall.AwaitLeader(ctx, s.peers, peercall.RestoreHistories, peercall.HistoriesRequest{Key: peercall.Key(k), Histories: body}); err != nil {
			return err
		}
	}
	return nil
}

func (s *Service) answerRestoreHistories(ctx context.Context, req peercall.HistoriesRequest, r node.Replica) (done peercall.Done, _ error) {
	var histories []queuewire.RedrivenHistory
	body := binread.Reader{Rest: req.Histories, Short: peercall.ErrMalformed}
	for len(body.Rest) > 0 {
		offset := body.Varint()
		packed := body.Take(body.Bound(body.Uvarint(), 1))
		histories = append(histories, queuewire.RedrivenHistory{Offset: offset, History: queuewire.PackedHistory(packed)})
	}
	if body.Err != nil {
		return done, body.Err
	}
	p, err := s.Open(ctx, share.Key(req.Key), r)
	if p == nil {
		return done, err
	}
	return done, p.RestoreHistories(ctx, histories)
}
