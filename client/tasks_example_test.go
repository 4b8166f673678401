package client_test

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/fanfold/fanfold/client"
)

var SendEmail = client.Task[Email]{Name: "send_email", Queue: "emails"}

func signUp(ctx context.Context, tasks *client.Tasks, address string) error {
	_, err := SendEmail.Enqueue(ctx, tasks, Email{To: address, Text: "Welcome!"})
	return err
}

func deliver(_ context.Context, e Email, _ *client.Message) error {
	fmt.Println("sending to", e.To)
	return nil
}

func runWorker(ctx context.Context, c *client.Client) error {
	tasks := client.NewTasks(c, client.TasksConfig{})
	SendEmail.Handle(tasks, deliver)
	return tasks.Work(ctx, client.Options{Concurrency: 8})
}

func ExampleTask() {
	b, c, end := startExample()
	defer end()
	ctx, stop := context.WithCancel(context.Background())
	check(signUp(ctx, client.NewTasks(c, client.TasksConfig{}), "ada@example.com"))
	go func() {
		b.AwaitSuccess("emails", "emails")
		stop()
	}()
	check(runWorker(ctx, c))
	// Output: sending to ada@example.com
}

func TestSignUp(t *testing.T) {
	tasks := client.NewTaskRecorder()
	check(signUp(t.Context(), tasks, "ada@example.com"))
	if sent := SendEmail.Recorded(tasks); len(sent) != 1 || sent[0].To != "ada@example.com" {
		t.Errorf("enqueued: %v", sent)
	}
}

func TestTaskRecorder(t *testing.T) {
	tasks := client.NewTaskRecorder()
	other := client.Task[struct{}]{Name: "other", Queue: "emails"}
	must(t, SendEmail.Using(client.TaskOptions{Delay: time.Hour}).EnqueueTx(t.Context(), tasks, nil, Email{To: "a"}))
	results := tasks.EnqueueBatch(t.Context(), SendEmail.Prepare(Email{To: "\xff"}), other.Prepare(struct{}{}))
	if !errors.Is(results[0].Err, client.ErrInvalidArguments) || results[1].Name != "emails:0:1" {
		t.Errorf("the results are %+v", results)
	}
	if all := tasks.Recorded(); len(all) != 2 || all[0].Delay != time.Hour || len(SendEmail.Recorded(tasks)) != 1 {
		t.Errorf("recorded: %+v", all)
	}
}
