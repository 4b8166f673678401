package host

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/cluster/configs"
	"github.com/fanfold/fanfold/internal/node"
	"github.com/fanfold/fanfold/protocol"
)

// probeWait is how long a client's request waits for the first answer of the store after the node's start.
const probeWait = 12 * time.Second

// CheckTiering returns why a topic cannot get the configs after, as INVALID_CONFIG. t is nil for a new topic.
func (h *Host) CheckTiering(t *cluster.Topic, after map[string]string) error {
	named := false
	for name := range after {
		named = named || strings.HasPrefix(name, "remote.") || strings.HasPrefix(name, "local.")
	}
	if !named && !IsTiered(t) {
		return nil
	}
	if err := h.tieringError(t, after); err != nil {
		return protocol.Errorf(kerr.InvalidConfig, "%v", err)
	}
	return nil
}

// IsTiered reports whether a topic has remote.storage.enable. t may be nil.
func IsTiered(t *cluster.Topic) bool {
	return t != nil && strings.EqualFold(strings.TrimSpace(t.Configs["remote.storage.enable"]), "true")
}

func (h *Host) tieringError(t *cluster.Topic, after map[string]string) error {
	c, _ := configs.EffectiveTopic(h.node.Configs(), after) // the command has checked the values
	if err := c.CheckTiering(IsTiered(t)); err != nil || !c.RemoteStorage || IsTiered(t) {
		return err
	}
	own, ok := h.node.(node.Tiering)
	if !ok || own.Tier() == nil || t != nil && t.Internal {
		return errors.New("remote.storage.enable: there is no tiered storage for this topic")
	}
	ctx, cancel := context.WithTimeout(h.running, probeWait)
	defer cancel()
	if err := own.Tier().Usable(ctx); err != nil {
		return fmt.Errorf("remote.storage.enable needs a store that works: %w", err)
	}
	return nil
}
