package sqs

import (
	"context"
	"errors"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/fanfold/fanfold/internal/gateway/aws"
	"github.com/fanfold/fanfold/internal/queue/queueapi"
)

// Gateway is SQS on one node.
type Gateway struct {
	queues *queueapi.Service
	log    *slog.Logger
	// pause is how long a name cannot be used after its queue is deleted, and the time between two purges.
	pause time.Duration

	known         atomic.Pointer[knownQueues]
	firstReceives firstReceives
	swept         atomic.Int64 // when sweepMarks last ran, in milliseconds since 1970

	movers struct {
		sync.Mutex // orders Go before Wait
		running    sync.WaitGroup
		open       context.Context
		close      context.CancelFunc
	}
}

// New returns a Gateway. Nothing runs until its Service is served.
func New(queues *queueapi.Service, log *slog.Logger, pause time.Duration) *Gateway {
	g := &Gateway{queues: queues, log: log, pause: pause}
	g.movers.open, g.movers.close = context.WithCancel(context.Background())
	return g
}

// actions are all operations of SQS.
var actions = []struct {
	name     string
	serve    func(request) error
	noResult bool
}{
	{"AddPermission", request.addPermission, true},
	{"CancelMessageMoveTask", request.cancelMove, false},
	{"ChangeMessageVisibility", request.changeVisibility, true},
	{"ChangeMessageVisibilityBatch", request.changeVisibilityBatch, false},
	{"CreateQueue", request.createQueue, false},
	{"DeleteMessage", request.deleteMessage, true},
	{"DeleteMessageBatch", request.deleteBatch, false},
	{"DeleteQueue", request.deleteQueue, true},
	{"GetQueueAttributes", request.getAttributes, false},
	{"GetQueueUrl", request.getURL, false},
	{"ListDeadLetterSourceQueues", request.listSources, false},
	{"ListMessageMoveTasks", request.listMoves, false},
	{"ListQueueTags", request.listTags, false},
	{"ListQueues", request.listQueues, false},
	{"PurgeQueue", request.purge, true},
	{"ReceiveMessage", request.receive, false},
	{"RemovePermission", request.removePermission, true},
	{"SendMessage", request.send, false},
	{"SendMessageBatch", request.sendBatch, false},
	{"SetQueueAttributes", request.setAttributes, true},
	{"StartMessageMoveTask", request.startMove, false},
	{"TagQueue", request.tag, true},
	{"UntagQueue", request.untag, true},
}

// request is one call of an action.
type request struct {
	*aws.Request
	*Gateway
}

// Service returns the gateway as package aws serves it.
func (g *Gateway) Service() *aws.Service {
	s := &aws.Service{
		Name: "sqs", Namespace: "http://queue.amazonaws.com/doc/2012-11-05/",
		Actions: map[string]aws.Action{}, Errors: errorKinds.Errors, Close: g.stopMovers,
	}
	for _, a := range actions {
		s.Actions[a.name] = aws.Action{NoResult: a.noResult, Serve: func(r *aws.Request) error {
			err := a.serve(request{r, g})
			switch {
			case !errors.Is(err, ErrNoQueue) && kindOf(err) != queueapi.NotFound:
				return err
			case r.JSON:
				return ErrNoQueue
			}
			return queueDoesNotExist.Errorf("The specified queue does not exist for this wsdl version.")
		}}
	}
	return s
}
