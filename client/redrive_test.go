//go:build ci

package client_test

import (
	"errors"
	"testing"

	"github.com/twmb/franz-go/pkg/kfake"

	"github.com/fanfold/fanfold/client"
)

func TestRedriveSaysThatBrokersCannot(t *testing.T) {
	t.Parallel()
	kafka, err := kfake.NewCluster(kfake.NumBrokers(2))
	if err != nil {
		t.Fatal(err)
	}
	defer kafka.Close()
	c, err := client.New(client.Config{Brokers: kafka.ListenAddrs()})
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	if done, err := c.Jobs("").Redrive(t.Context(), "q", client.RedriveOptions{}); !errors.Is(err, errors.ErrUnsupported) || done.Complete {
		t.Errorf("%+v, %v", done, err)
	}
}
