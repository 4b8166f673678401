package client_test

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/fanfold/fanfold/client"
)

// A program declares its schedule at each start. The clock of a test's broker fires it.
func ExampleSchedules() {
	broker, c, end := startExample("reports")
	defer end()
	ctx, schedules := context.Background(), c.Schedules()

	_, err := schedules.Create(ctx, client.Schedule{Name: "daily", Topic: "reports", Every: 24 * time.Hour, Value: []byte("sales")})
	if err != nil {
		fmt.Println(err)
		return
	}
	broker.Advance(3 * 24 * time.Hour)
	daily, err := schedules.Get(ctx, "daily")
	if err != nil {
		fmt.Println(err)
		return
	}
	fmt.Println(broker.Len("reports"), "jobs; the last is", daily.LastStates[0].State)

	_, err = schedules.Pause(ctx, "weekly")
	fmt.Println(errors.Is(err, client.ErrNoSchedule))
	// Output:
	// 3 jobs; the last is ready
	// true
}
