//go:build ci

package client_test

import (
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/client"
)

func TestCreateTopicIsSilentAboutConfigsThatItMayNotSee(t *testing.T) {
	t.Parallel()
	kafka, err := kfake.NewCluster(kfake.NumBrokers(1), kfake.SeedTopics(1, "events"))
	must(t, err)
	defer kafka.Close()
	var refused atomic.Bool
	kafka.ControlKey(int16(kmsg.DescribeConfigs), func(req kmsg.Request) (kmsg.Response, error, bool) {
		refused.Store(true)
		resp := req.ResponseKind().(*kmsg.DescribeConfigsResponse)
		resp.Resources = []kmsg.DescribeConfigsResponseResource{{
			ResourceType: kmsg.ConfigResourceTypeTopic, ResourceName: "events", ErrorCode: kerr.TopicAuthorizationFailed.Code,
		}}
		return resp, nil, true
	})
	c, log := loggingClient(t, kafka.ListenAddrs())
	defer c.Close()
	must(t, c.CreateTopic(t.Context(), "events", client.TopicOptions{Retention: time.Hour}))
	if !refused.Load() || log.count("differs") > 0 {
		t.Errorf("refused: %v; the log has:\n%s", refused.Load(), &log.text)
	}
}
