package client

import (
	"context"
	"errors"
	"time"
)

// logSource is the source of messages that were read by offset, instead of being acquired from a queue. Such a message
// has no lock to extend, and no broker receives its verdict.
type logSource struct {
	client    *Client
	groupName string // empty: it was read without a consumer group
	idOfTopic [16]byte
}

func (s *logSource) owner() *Client { return s.client }

func (s *logSource) group() string { return s.groupName }

func (s *logSource) topicID() [16]byte { return s.idOfTopic }

// deadline is zero: a message is this member's as long as its partition is.
func (*logSource) deadline(*incoming) time.Time { return time.Time{} }

func (*logSource) report(*incoming) {}

func (*logSource) extend(context.Context, *incoming, time.Duration) error { return nil }

func (*logSource) wait(context.Context, *incoming) error {
	return errors.New("the offsets of a consumer group will be committed later")
}
