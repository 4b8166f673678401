//go:build !linux

package worker

import "os"

// anonymousFile returns a temporary file that does not outlast closeFile.
func anonymousFile() (f *os.File, closeFile func(), err error) {
	f, err = os.CreateTemp("", "fanfold-input-")
	if err != nil {
		return nil, nil, err
	}
	isUnlinked := os.Remove(f.Name()) == nil // Windows cannot remove an open file
	return f, func() {
		_ = f.Close() // nothing is lost
		if !isUnlinked {
			_ = os.Remove(f.Name())
		}
	}, nil
}

// filledPipe returns nil, because the capacity of a pipe cannot be chosen here.
func filledPipe([]byte) *os.File { return nil }
