package mirror

import (
	"slices"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/internal/admin"
)

func TestPromotionWaitsForANewLeadersOffsets(t *testing.T) {
	broker, err := kfake.NewCluster(kfake.NumBrokers(1), kfake.SeedTopics(1, "orders"))
	if err != nil {
		t.Fatal(err)
	}
	defer broker.Close()
	broker.ControlKey(int16(kmsg.ListOffsets), func(req kmsg.Request) (kmsg.Response, error, bool) {
		return &kmsg.ListOffsetsResponse{Version: req.GetVersion(), Topics: []kmsg.ListOffsetsResponseTopic{{
			Topic:      "orders",
			Partitions: []kmsg.ListOffsetsResponseTopicPartition{{ErrorCode: kerr.OffsetNotAvailable.Code}},
		}}}, nil, true // only for the first request
	})
	target, err := admin.Connect(t.Context(), admin.Options{Brokers: broker.ListenAddrs(), Timeout: time.Minute, Version: "test"})
	if err != nil {
		t.Fatal(err)
	}
	defer target.Close()

	p := &promotion{Mirror: newMirror(Config{Target: target}), names: []string{"orders"}}
	if err := p.target.refresh(t.Context()); err != nil {
		t.Fatal(err)
	}
	if err := p.readCopies(t.Context()); err != nil || !slices.Equal(p.starts["orders"].at, []int64{0}) {
		t.Errorf("the copy starts at %v: %v", p.starts["orders"].at, err)
	}
}
