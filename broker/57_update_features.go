package broker

import (
	"context"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/internal/featurelevel"
	"github.com/fanfold/fanfold/internal/host"
	"github.com/fanfold/fanfold/protocol"
)

// UpdateFeatures (57), versions 0–2 (KIP-584).
//
//	1    the kind of change in place of whether a level may fall (KIP-778)
//	2    no results of single features
//
// Either all changes are made or none. So an error is for the whole request, in every
// version.
//
// Kafka's features have fixed levels here, so a request for one of them succeeds only if it asks for the current
// level. A request that names only featurelevel.Feature finalizes an upgrade (docs/operation/upgrades.md).

// Kinds of change.
const (
	featureUpgrade   int8 = 1
	featureDowngrade int8 = 2
	featureUnsafe    int8 = 3
)

func (c *conn) updateFeatures(ctx context.Context, req *kmsg.UpdateFeaturesRequest) kmsg.Response {
	resp := req.ResponseKind().(*kmsg.UpdateFeaturesResponse)
	ctx, cancel := withTimeout(ctx, req.TimeoutMillis)
	defer cancel()
	if ctx.Err() != nil {
		fillError(&resp.ErrorCode, &resp.ErrorMessage, errNotBegun)
		return resp
	}
	req.FeatureUpdates = firstOf(req.FeatureUpdates, func(u *kmsg.UpdateFeaturesRequestFeatureUpdate) string { return u.Feature })
	if err := c.srv.applyFeatureUpdates(ctx, req); err != nil {
		fillError(&resp.ErrorCode, &resp.ErrorMessage, err)
		return resp
	}
	for i := range req.FeatureUpdates {
		out := kmsg.NewUpdateFeaturesResponseResult()
		out.Feature = req.FeatureUpdates[i].Feature
		resp.Results = append(resp.Results, out) // version 2 does not write this
	}
	return resp
}

// applyFeatureUpdates finalizes an upgrade, or checks that Kafka's features have the requested levels.
func (s *Server) applyFeatureUpdates(ctx context.Context, req *kmsg.UpdateFeaturesRequest) error {
	if level, ok := finalizes(req); ok {
		return s.node.Finalize(ctx, level, req.ValidateOnly)
	}
	levels := s.features()
	for i := range req.FeatureUpdates {
		if err := featureError(levels, &req.FeatureUpdates[i], req.Version); err != nil {
			return err
		}
	}
	return nil
}

// finalizes returns the feature level that a request asks for, if it is a request to finalize an upgrade.
func finalizes(req *kmsg.UpdateFeaturesRequest) (level uint16, ok bool) {
	if len(req.FeatureUpdates) != 1 || req.FeatureUpdates[0].Feature != featurelevel.Feature {
		return 0, false
	}
	return uint16(max(0, req.FeatureUpdates[0].MaxVersionLevel)), true
}

// featureError returns why a feature does not get the requested level, or nil if it has
// that level.
func featureError(levels map[string]int16, asked *kmsg.UpdateFeaturesRequestFeatureUpdate, version int16) error {
	refuse := func(why string, args ...any) error {
		return protocol.Errorf(kerr.InvalidUpdateVersion, "Invalid update version %d for feature %s. "+why,
			append([]any{asked.MaxVersionLevel, host.Clip(asked.Feature)}, args...)...)
	}
	level, known := levels[asked.Feature]
	upgrade := version >= 1 && asked.UpgradeType == featureUpgrade || version == 0 && !asked.AllowDowngrade
	switch {
	case version >= 1 && (asked.UpgradeType < featureUpgrade || asked.UpgradeType > featureUnsafe):
		return refuse("The controller does not support the given upgrade type.")
	case asked.MaxVersionLevel < 0:
		return refuse("A feature version cannot be less than 0.")
	case !known:
		return refuse("The cluster does not have this feature. To finish a held upgrade of Fanfold, run: fanfold cluster finalize")
	case asked.MaxVersionLevel == level:
		return nil
	case asked.MaxVersionLevel > level && !upgrade:
		return refuse("Can't downgrade to a newer version.")
	case asked.MaxVersionLevel > level:
		return refuse("Its level is %d, the highest that the cluster supports.", level)
	}
	return refuse("Its level is %d, and never goes down.", level)
}

// features returns the finalized features with their levels.
func (s *Server) features() map[string]int16 {
	return map[string]int16{groupVersion: 1, shareVersion: 2, transactionVersion: 2}
}
