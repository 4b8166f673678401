package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/fanfold/fanfold/internal/admin"
)

// confirmed asks on a terminal whether to go on, unless sure is true. Only y or yes means yes.
// After any other answer it returns an error with the text nothing.
func (a *app) confirmed(ctx context.Context, sure bool, question, nothing string) error {
	if sure || !a.inTerminal {
		return nil
	}
	fmt.Fprintf(a.stderr, "%s [y/N] ", question)
	answer, _ := bufio.NewReader(newInput(ctx, a.stdin)).ReadString('\n') // without an answer it is no
	if ctx.Err() != nil {
		fmt.Fprintln(a.stderr)
		return admin.ErrInterrupted
	}
	switch strings.ToLower(strings.TrimSpace(answer)) {
	case "y", "yes":
		return nil
	}
	return errors.New(nothing)
}
