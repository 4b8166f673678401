package queuewire

import (
	"bytes"
	"fmt"
	"strconv"
)

// HeaderPriority has a job's priority, as text: a number from 0 to 255. Higher ones come first.
const HeaderPriority = "fanfold.priority"

// ParsePriority reads the value of HeaderPriority.
func ParsePriority(value []byte) (uint8, error) {
	if text := bytes.TrimSpace(value); len(text) <= 3 {
		if n, err := strconv.ParseUint(string(text), 10, 8); err == nil {
			return uint8(n), nil
		}
	}
	return 0, fmt.Errorf("header %s is %.20q; it must be a whole number from 0 to 255, as text", HeaderPriority, value)
}

// FormatPriority returns a value for HeaderPriority.
func FormatPriority(priority uint8) []byte { return strconv.AppendUint(nil, uint64(priority), 10) }
