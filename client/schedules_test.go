//go:build ci

package client_test

import (
	"errors"
	"testing"
	"time"

	"github.com/fanfold/fanfold/client"
	"github.com/fanfold/fanfold/client/fanfoldtest"
)

func TestAScheduleHasAnOwner(t *testing.T) {
	t.Parallel()
	b := fanfoldtest.Start(t)
	b.MakeQueue("jobs")
	schedules := b.Client().Schedules()
	_, err := schedules.Create(t.Context(), client.Schedule{Name: "daily", Topic: "jobs", Every: 24 * time.Hour})
	must(t, err)
	info, err := schedules.TakeOver(t.Context(), "daily")
	must(t, err)
	if info.Owner != "User:ANONYMOUS" {
		t.Errorf("the owner is %q", info.Owner)
	}
	if _, err := schedules.TakeOver(t.Context(), "none"); !errors.Is(err, client.ErrNoSchedule) {
		t.Errorf("a schedule that does not exist: %v", err)
	}
}
