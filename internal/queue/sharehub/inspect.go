package sharehub

import (
	"context"
	"slices"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
)

// mostInspections is how many calls of inspect read at a time. Each holds a batch in memory.
const mostInspections = 4

// inspect calls visit with what a log has at each offset from first to last, until visit returns false.
func (h *Hub) inspect(ctx context.Context, l Log, first, last int64, visit func(*sourceRecord) (more bool)) error {
	select {
	case h.inspections <- struct{}{}:
		defer func() { <-h.inspections }()
	case <-ctx.Done():
		return ctx.Err()
	}
	reader := recordReader{giveUp: ctx.Done()}
	defer reader.close()
	for offset := first; offset <= last && ctx.Err() == nil; offset++ {
		r, err := reader.record(l, offset)
		if err != nil || !visit(&r) {
			return err
		}
	}
	return ctx.Err()
}

// Sources lists the source queues that the headers of some dead letters name.
type Sources struct {
	Queues []queuewire.Queue `json:"queues"`
	Any    bool              `json:"any"` // there may be others: some records are not written yet, or the list would be too long
}

// maxSourceBytes limits the names in Sources, because any client can write these headers.
const maxSourceBytes = 16 << 10

// DeadLetterSources returns the source queues of the dead letters at the offsets from first to last.
func (h *Hub) DeadLetterSources(ctx context.Context, l Log, first, last int64) (s Sources, _ error) {
	if last >= l.HighWatermark() {
		return Sources{Any: true}, nil
	}
	size := 0
	err := h.inspect(ctx, l, max(first, l.LogStartOffset()), last, func(r *sourceRecord) (more bool) {
		if r.timestamp == NoTimestamp && r.unreadable == nil { // this offset has no record
			return true
		}
		var q queuewire.Queue
		for _, header := range r.Headers {
			switch string(header.Key) {
			case queuewire.DeadTopic:
				q.Topic = string(header.Value)
			case queuewire.DeadGroup:
				q.Group = string(header.Value)
			}
		}
		if slices.Contains(s.Queues, q) {
			return true
		}
		size += len(q.Topic) + len(q.Group)
		if s.Any = size > maxSourceBytes; !s.Any {
			s.Queues = append(s.Queues, q)
		}
		return !s.Any
	})
	return s, err
}

// HasRecords reports whether a log has a record at each offset from first to last that is below its end.
func (h *Hub) HasRecords(ctx context.Context, l Log, first, last int64) (bool, error) {
	has := true
	err := h.inspect(ctx, l, first, min(last, l.HighWatermark()-1), func(r *sourceRecord) (more bool) {
		has = r.timestamp != NoTimestamp || r.unreadable != nil
		return has
	})
	return has, err
}

// Tick is a record with a schedule header. Any client can set or forward that header, so it proves nothing by itself.
type Tick struct {
	Offset   int64
	Schedule string
	Producer int64
	Redriven bool // it is a copy that a redrive has published
}

// FindTicks calls found for each Tick at the offsets from first to last.
func (h *Hub) FindTicks(ctx context.Context, l Log, first, last int64, found func(Tick)) error {
	offset := max(first, l.LogStartOffset())
	return h.inspect(ctx, l, offset, last, func(r *sourceRecord) (more bool) {
		t := Tick{Offset: offset, Producer: r.producer}
		for _, header := range r.Headers {
			switch string(header.Key) {
			case queuewire.HeaderSchedule:
				t.Schedule = string(header.Value)
			case queuewire.HeaderOrigin:
				_, t.Redriven = queuewire.Origin{Timestamp: r.timestamp}.Lineage(header.Value)
			}
		}
		if t.Schedule != "" {
			found(t)
		}
		offset++
		return true
	})
}
