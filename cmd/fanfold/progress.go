package main

import (
	"context"
	"fmt"
	"io"
	"sync"
	"time"

	"github.com/fanfold/fanfold/internal/wait"
)

// progressInterval is how often a progress line is drawn anew.
const progressInterval = 200 * time.Millisecond

// showProgress draws a line on a terminal until stop is called, which erases
// it and waits for its goroutine.
func showProgress(terminal io.Writer, line func() string) (stop func()) {
	quit, done := make(chan struct{}), make(chan struct{})
	go func() {
		defer close(done)
		ticker := time.NewTicker(progressInterval)
		defer ticker.Stop()
		for {
			select {
			case <-ticker.C:
				fmt.Fprint(terminal, eraseLine, line())
			case <-quit:
				fmt.Fprint(terminal, eraseLine)
				return
			}
		}
	}()
	return func() {
		close(quit)
		<-done
	}
}

// noter writes the remarks and the progress of a long verb on standard error. Several goroutines may use it.
type noter struct {
	a       *app
	writing sync.Mutex
}

func (n *noter) note(format string, args ...any) {
	n.writing.Lock()
	defer n.writing.Unlock()
	if n.a.errTerminal {
		fmt.Fprint(n.a.stderr, eraseLine)
	}
	fmt.Fprintf(n.a.stderr, format+"\n", args...)
}

// show shows progress as one line on a terminal. Elsewhere it writes a line every ten seconds, if that is another than the last.
func (n *noter) show(line func() string) (stop func()) {
	if n.a.errTerminal {
		return showProgress(n.a.stderr, line)
	}
	ctx, cancel := context.WithCancel(context.Background())
	var showing sync.WaitGroup
	showing.Go(func() {
		for last := ""; wait.For(ctx, 10*time.Second); {
			if text := line(); text != last {
				n.note("%s", text)
				last = text
			}
		}
	})
	return func() {
		cancel()
		showing.Wait()
	}
}
