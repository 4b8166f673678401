package broker

import (
	"context"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/internal/queue/queuewire"
	"github.com/fanfold/fanfold/internal/queue/sharestate"
	"github.com/fanfold/fanfold/protocol"
)

// adviceGroup answers a request for advice in DescribeShareGroupOffsets.
func (s *Server) adviceGroup(ctx context.Context, id string) kmsg.DescribeShareGroupOffsetsResponseGroup {
	out := kmsg.NewDescribeShareGroupOffsetsResponseGroup()
	out.GroupID = id
	b, err := s.adviceFor(ctx, id)
	if err != nil {
		fillError(&out.ErrorCode, &out.ErrorMessage, err)
		return out
	}
	queuewire.SetAdvice(&out.UnknownTags, b)
	return out
}

func noSuchGroup(id string) error {
	return protocol.Errorf(kerr.GroupIDNotFound, "there is no group %q", clip(id))
}

func noCoordinator(why string) error { return protocol.Errorf(kerr.CoordinatorNotAvailable, "%s", why) }

// answerAdvice answers another node that was asked for the advice for a group.
func (s *Server) answerAdvice(request []byte, reply func([]byte, error)) {
	s.wg.Go(func() {
		b, err := s.adviceHere(string(request[1:]))
		if err != nil {
			reply(encodeShareAnswer(err), nil)
			return
		}
		reply(append([]byte{shareAnswered}, b...), nil)
	})
}

// decodeAdvice reads that answer.
func decodeAdvice(b []byte) ([]byte, error) {
	answer, err := decodeShareAnswer(sharestate.Ask{}, b)
	if refused, ok := answer.(error); ok {
		return nil, refused
	}
	if err != nil {
		return nil, err
	}
	return b[1:], nil
}
