package admin

import (
	"context"
	"errors"
	"fmt"

	"github.com/twmb/franz-go/pkg/kerr"

	configtable "github.com/fanfold/fanfold/cluster/configs"
	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/formats/setting"
	"github.com/fanfold/fanfold/internal/queue/jobs"
)

// queueConfigs returns the configs of a queue, those too that hold by default.
func queueConfigs(ctx context.Context, c *Client, q Queue) (jobs.ConfigList, error) {
	s, err := askQueue(ctx, c, queuewire.Describe{Queue: q, Details: queuewire.Details{Configs: true}})
	if err != nil {
		return nil, err
	}
	return s.AllConfigs, s.ConfigsDenied
}

// SetQueueConfig sets one config of a queue. The value may have a unit, as in 30s. With nil, the
// default counts again. The notes say what else has changed with it.
func SetQueueConfig(ctx context.Context, c *Client, q Queue, name string, value *string) (*queuewire.Made, error) {
	spec, err := QueueConfigSpec(q, name, value)
	if err != nil {
		return nil, err
	}
	return CreateQueue(ctx, c, spec)
}

// QueueConfigSpec returns the change that SetQueueConfig makes.
func QueueConfigSpec(q Queue, name string, value *string) (queuewire.Spec, error) {
	spec := queuewire.Spec{Queue: q, Mode: queuewire.OnlyChange, Configs: map[string]string{}}
	def, err := configtable.Find(configtable.Group, name)
	if value == nil {
		spec.Unset = []string{name}
	} else if err == nil {
		spec.Configs[name], err = configtable.FromHuman(def, *value)
	}
	if err != nil {
		return spec, withCode(kerr.InvalidConfig, err)
	}
	return spec, nil
}

// QueuePaused tells whether a queue delivers nothing for now. The rights of a worker are enough.
func QueuePaused(ctx context.Context, c *Client, q Queue) (bool, error) {
	s, err := askQueue(ctx, c, queuewire.Describe{Queue: q, Details: queuewire.Details{Configs: true, ConfigNames: []string{setting.Paused}}})
	return err == nil && s.Paused, err
}

// PauseQueue has a queue deliver nothing, or go on.
func PauseQueue(ctx context.Context, c *Client, q Queue, pause bool) (changed bool, notes []string, err error) {
	made, err := CreateQueue(ctx, c, queuewire.Spec{Queue: q, Mode: queuewire.OnlyChange, Configs: map[string]string{setting.Paused: fmt.Sprint(pause)}})
	if err == nil {
		return len(made.Changes) > 0, made.Notes, nil
	}
	if CodeOf(err) == nil { // no broker has refused it
		if configs, _ := queueConfigs(ctx, c, q); configs != nil && configs.Find(setting.Paused) == nil {
			err = errors.New("these brokers cannot pause a queue (Fanfold 0.5 or later is required)")
		}
	}
	return false, nil, err
}
