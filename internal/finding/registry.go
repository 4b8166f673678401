package finding

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/fanfold/fanfold/internal/wait"
)

const (
	// checkTimeout is how long callers wait for a source.
	checkTimeout = time.Second
	// maxTextBytes bounds texts, which may quote the errors of other systems.
	maxTextBytes = 1000
)

// Source is a service that reports findings.
type Source struct {
	Name string
	// Shared means that the findings are about the cluster's work, such as a queue, and not about this node.
	// Only the node in charge of that work should report them, so that the metrics count them once.
	Shared bool
	// Check returns the current findings in a new slice. It runs for every status and every scrape of the
	// metrics, so it should not call other nodes. It never runs concurrently with itself.
	Check func() []Finding
}

// Registry holds the sources of one node. It is safe for concurrent use.
type Registry struct {
	node   int32
	checks wait.Group
	mu     struct {
		sync.Mutex
		sources map[string]Source
		running map[string]*check
	}
}

// check is one call of a source. Concurrent callers share it, so a source that hangs costs one goroutine.
type check struct {
	source string
	began  time.Time
	done   chan struct{}
	found  []Finding // valid once done is closed
}

// NewRegistry returns a Registry without sources.
func NewRegistry(node int32) *Registry {
	r := &Registry{node: node}
	r.mu.sources = map[string]Source{}
	r.mu.running = map[string]*check{}
	return r
}

// Add registers a source. It replaces an earlier source with the same name.
func (r *Registry) Add(s Source) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.mu.sources[s.Name] = s
}

// Extend registers a source. If there is an earlier source with the same name, the findings of both are reported.
func (r *Registry) Extend(s Source) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if earlier, ok := r.mu.sources[s.Name]; ok {
		check := s.Check
		s.Check = func() []Finding { return append(earlier.Check(), check()...) }
	}
	r.mu.sources[s.Name] = s
}

// Sources returns the sorted names of the sources.
func (r *Registry) Sources() []string {
	r.mu.Lock()
	defer r.mu.Unlock()
	return slices.Sorted(maps.Keys(r.mu.sources))
}

// Check calls all sources concurrently, and returns their findings within checkTimeout.
// A source that takes longer is reported as a warning.
func (r *Registry) Check() (found []Finding) {
	var checks []*check
	for _, name := range r.Sources() {
		checks = append(checks, r.startCheck(name))
	}
	for _, c := range checks {
		found = append(found, r.await(c)...)
	}
	return found
}

// CheckSource is Check for the source with a name. It returns nothing if there is no such source.
func (r *Registry) CheckSource(name string) []Finding {
	if !slices.Contains(r.Sources(), name) {
		return nil
	}
	return r.await(r.startCheck(name))
}

// Wait returns when no source is running.
func (r *Registry) Wait() { r.checks.Wait() }

// startCheck calls a source, or returns the call that is already running.
func (r *Registry) startCheck(name string) *check {
	r.mu.Lock()
	defer r.mu.Unlock()
	if c := r.mu.running[name]; c != nil {
		return c
	}
	source := r.mu.sources[name]
	c := &check{source: name, began: time.Now(), done: make(chan struct{})}
	r.mu.running[name] = c
	r.checks.Go(func() {
		c.found = r.call(source)
		r.mu.Lock()
		defer r.mu.Unlock()
		delete(r.mu.running, name)
		close(c.done)
	})
	return c
}

// call returns the completed findings of a source, in an order that stays the same between calls.
func (r *Registry) call(s Source) []Finding {
	found := s.Check()
	for i := range found {
		f := &found[i]
		f.Source = s.Name
		f.What = clip(f.What)
		f.Fix = clip(f.Fix)
		if !s.Shared {
			f.Node = &r.node
		}
	}
	slices.SortStableFunc(found, func(x, y Finding) int {
		return cmp.Or(cmp.Compare(x.Topic, y.Topic), cmp.Compare(x.Group, y.Group), cmp.Compare(x.Name, y.Name))
	})
	return found
}

func (r *Registry) await(c *check) []Finding {
	select {
	case <-c.done:
	case <-time.After(checkTimeout - time.Since(c.began)):
	}
	// Both cases are ready if an earlier source has used up the time, and then the result must win.
	select {
	case <-c.done:
		return c.found
	default:
		return []Finding{{
			Severity: Warning, Source: c.source, Node: &r.node,
			What: fmt.Sprintf("its %s check did not finish within %v, so findings may be missing", c.source, checkTimeout),
			Fix:  "if this persists, check the node's log, disks and CPU",
		}}
	}
}

func clip(text string) string {
	if len(text) <= maxTextBytes {
		return text
	}
	return strings.ToValidUTF8(text[:maxTextBytes], "") + "…"
}
