// Command report makes the output of .ci/run readable.
//
//	go test -json ./... | report follow DIR
//	report summary DIR...
//
// A DIR belongs to one step. The verb follow prints a line for each package, and the whole output of
// each failed test. It stores the results in DIR/tests.json, and each failure in a file DIR/failed.*,
// whose first line is its title. The verb summary prints the tests that no step ran, and the
// failures, shortened so that all fit into the end of a log.
package main

import (
	"errors"
	"fmt"
	"os"
)

func main() {
	var err error
	switch args := os.Args[1:]; {
	case len(args) == 2 && args[0] == "follow":
		err = follow(os.Stdin, os.Stdout, args[1])
	case len(args) > 0 && args[0] == "summary":
		err = summarize(os.Stdout, args[1:])
	default:
		err = errors.New("usage: report follow DIR, or report summary DIR [DIR]")
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, "report:", err)
		os.Exit(1)
	}
}
