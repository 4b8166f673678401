package queueapi

import (
	"github.com/fanfold/fanfold/internal/queue/catalog"
)

// awaitedHosts is the result of catalog.HostsAwaitingPromotion for one version of the metadata.
type awaitedHosts struct {
	index uint64
	hosts map[string]bool
}

// AwaitsRoutes returns an error while a promotion may still bring bindings or subscriptions to a virtual host. In a failover,
// publishers often reach the standby before the operator promotes it, so a message without a route must not be confirmed.
func (s *Service) AwaitsRoutes(virtualHost string) error {
	image := s.queues.Image()
	known := s.awaited.Load()
	if known == nil || known.index != image.Index() {
		known = &awaitedHosts{image.Index(), catalog.HostsAwaitingPromotion(image)}
		s.awaited.Store(known)
	}
	if !known.hosts[virtualHost] {
		return nil
	}
	return errorf(Unavailable, "the message has no route, and this cluster is a standby whose routes come with: fanfold mirror promote")
}
