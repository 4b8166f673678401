//go:build ci

package broker

import (
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

func TestUpdateFeatures(t *testing.T) {
	c := dial(t, testServer(t, newTestNode(t), Config{}))
	const down, unsafe = featureDowngrade, featureUnsafe
	for _, tc := range []struct {
		feature string
		level   int16
		kind    int8
		says    string // of the error; empty: the feature has the level
	}{
		{groupVersion, 1, featureUpgrade, ""},
		{groupVersion, 1, down, ""},
		{groupVersion, 2, featureUpgrade, "Its level is 1, the highest"},
		{groupVersion, 2, down, "Can't downgrade to a newer version."},
		{groupVersion, 0, featureUpgrade, "never goes down"},
		{groupVersion, 0, unsafe, "never goes down"},
		{groupVersion, -1, unsafe, "cannot be less than 0"},
		{"metadata.version", 29, featureUpgrade, "does not have this feature"},
	} {
		for version := int16(0); version <= 2; version++ {
			req := kmsg.NewPtrUpdateFeaturesRequest()
			update := func(name string, level int16, kind int8) {
				req.FeatureUpdates = append(req.FeatureUpdates, kmsg.UpdateFeaturesRequestFeatureUpdate{
					Feature: name, MaxVersionLevel: level, UpgradeType: kind, AllowDowngrade: kind != featureUpgrade,
				})
			}
			update(tc.feature, tc.level, tc.kind)
			update("another", 1, featureUpgrade)
			if tc.says == "" {
				req.FeatureUpdates = req.FeatureUpdates[:1]
			}
			resp := ask[*kmsg.UpdateFeaturesResponse](c, version, req)
			what := tc.feature + " in a request"
			if tc.says == "" {
				wantCode(t, what, resp.ErrorCode, nil)
				if want := min(1, 2-int(version)); len(resp.Results) != want {
					t.Errorf("version %d: %d results; want %d", version, len(resp.Results), want)
				}
				continue
			}
			wantCode(t, what, resp.ErrorCode, kerr.InvalidUpdateVersion)
			if resp.ErrorMessage == nil || !strings.Contains(*resp.ErrorMessage, tc.says) || len(resp.Results) != 0 {
				t.Errorf("%s to %d, version %d: %+v; want an error that says %q", tc.feature, tc.level, version, resp, tc.says)
			}
		}
	}
}
