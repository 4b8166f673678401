//go:build ci

package main

import (
	"fmt"
	"io"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

func TestLogThatHangsStopsNobody(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		reader, writer := io.Pipe()
		log := newLogWriter(writer)
		began := time.Now()
		for n := range maxQueuedLines + 8 {
			fmt.Fprintln(log, "line", n)
		}
		if waited := time.Since(began); waited != logPatience {
			t.Errorf("the callers waited for %v", waited)
		}
		var text strings.Builder
		go io.Copy(&text, reader) //nolint:errcheck // a pipe and a builder cannot fail
		synctest.Wait()
		log.close()
		writer.Close()
		synctest.Wait()
		if got := text.String(); strings.Count(got, "line ") != maxQueuedLines+1 || !strings.Contains(got, "7 log lines were dropped") {
			t.Errorf("the log has %.200q", got)
		}
	})
}
