package mirror

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"
	"strconv"

	"github.com/fanfold/fanfold/internal/admin"
	"github.com/fanfold/fanfold/internal/files/declared"
	"github.com/fanfold/fanfold/internal/files/rabbitdefs"
)

var errShorterTTL = errors.New("its time to live is shorter here than at the source, so jobs could expire at once; " +
	"remove that setting or policy here until after the promotion")

// sqsDefaultTTL is the retention of a new SQS queue in milliseconds. The source's value replaces it.
const sqsDefaultTTL = 4 * 24 * 3600 * 1000

// checkTTLs refuses a promotion that would shorten the time to live of waiting jobs. It runs before any definition is
// applied, because the queues and schedules of a refused promotion would take precedence in the next one.
func (p *promotion) checkTTLs(ctx context.Context) error {
	if p.Force || p.export == nil || len(p.names) == 0 {
		return nil
	}
	source := entriesByID(p.export.File.Entries())
	result, err := p.overlayLocal(ctx, source)
	if err != nil {
		return ctx.Err() // applyDefinitions makes the same requests, and reports their failure
	}
	s := p.selectionOf("", p.names, nil)
	ofGateway := map[admin.Queue]declared.Entry{}
	for _, e := range source {
		switch e.Thing.(type) {
		case *declared.AMQPQueue, *declared.SQSQueue:
			ofGateway[s.placementOf(e).queue] = e
		}
	}
	theirs := policiesOf(source)
	ours := policiesOf(result)
	return p.eachQueue(func(q movedQueue) error {
		if q.source.Unfinished == 0 || q.source.Configs == nil {
			return nil
		}
		var shorter bool
		e := ofGateway[q.Queue]
		if amqp, ok := e.Thing.(*declared.AMQPQueue); ok {
			local, _ := result[e.ID()].Thing.(*declared.AMQPQueue)
			shorter = messageTTL(cmp.Or(local, amqp), ours) < messageTTL(amqp, theirs)
		} else {
			shorter = p.keepsShorterTTL(ctx, q, e.Thing != nil)
		}
		if shorter && !p.DryRun {
			return errShorterTTL
		}
		if shorter {
			p.note(q.Topic, "%s: %v", q.Queue, errShorterTTL)
		}
		return nil
	})
}

// overlayLocal returns the source's entries with those of the target that take precedence, by ID.
func (p *promotion) overlayLocal(ctx context.Context, source map[string]declared.Entry) (map[string]declared.Entry, error) {
	ctx, cancel := context.WithTimeout(ctx, p.target.Timeout())
	defer cancel()
	earlier, err := p.previewLeftovers(ctx)
	if err != nil {
		return nil, err
	}
	result := maps.Clone(source)
	for _, e := range earlier.local {
		if !earlier.removed[e.ID()] && !slices.Contains(earlier.replace, e.ID()) {
			result[e.ID()] = e
		}
	}
	return result, nil
}

// previewLeftovers finds out which leftovers the promotion will remove or replace, in a dry run whose notes are discarded.
func (p *promotion) previewLeftovers(ctx context.Context) (*leftovers, error) {
	all, _, err := admin.ListMirrors(ctx, p.target.Client, "")
	if err != nil {
		return nil, err
	}
	first := p.names[0]
	preview := *p
	preview.DryRun = true
	preview.results = map[string]*Promoted{first: {}}
	s := p.selectionOf(p.mirrors[first].Source.Cluster, p.names, all)
	chosen := *p.export
	chosen.File, _ = s.of(&p.export.File)
	l := &leftovers{promotion: &preview, selection: s, all: p.export, chosen: &chosen, topic: first}
	if err := l.prepare(ctx); err != nil || l.local != nil {
		return l, err
	}
	return l, l.readLocal(ctx) // prepare reads nothing if there can be no leftovers
}

// keepsShorterTTL reports whether a queue exists at the target, with a shorter time to live that takes precedence.
func (p *promotion) keepsShorterTTL(ctx context.Context, q movedQueue, ofSQS bool) bool {
	ctx, cancel := context.WithTimeout(ctx, p.target.Timeout())
	defer cancel()
	own, err := admin.OwnQueueConfigs(ctx, p.target.Client, q.Queue)
	if err != nil || ofSQS && ttlOf(own) == sqsDefaultTTL {
		return false
	}
	return ttlOf(own) < ttlOf(q.source.Configs)
}

func policiesOf(entries map[string]declared.Entry) (policies []*rabbitdefs.Policy) {
	for _, e := range entries {
		if entry, ok := e.Thing.(*declared.Policy); ok {
			if policy := entry.OfRabbitMQ(); policy.CompileStored() == nil {
				policies = append(policies, policy)
			}
		}
	}
	return policies
}

// messageTTL returns the time to live of an AMQP queue under some policies, or infinity.
func messageTTL(q *declared.AMQPQueue, policies []*rabbitdefs.Policy) float64 {
	arguments := rabbitdefs.Arguments{}
	maps.Copy(arguments, q.Arguments)
	maps.Copy(arguments, q.Implied)
	kind, _ := arguments["x-queue-type"].(string)
	kind = cmp.Or(kind, "classic")
	maps.Copy(arguments, rabbitdefs.Choose(policies, kind, cmp.Or(q.VirtualHost, "/"), q.Name).Arguments(kind, q.Arguments))
	millis, err := strconv.ParseFloat(fmt.Sprint(arguments["x-message-ttl"]), 64)
	if err != nil {
		return math.Inf(1)
	}
	return millis
}
