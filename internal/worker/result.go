package worker

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"strings"

	"github.com/fanfold/fanfold/internal/files/textfile"
	"github.com/fanfold/fanfold/internal/formats/queuewire"
)

// unreadableResult is a value that cannot be encoded, so that the job succeeds and its reader gets the error.
type unreadableResult struct{ error }

func (r unreadableResult) MarshalJSON() ([]byte, error) { return nil, r.error }

// maxResultFileBytes allows for UTF-16 and for the whitespace that encoding removes.
const maxResultFileBytes = 4 * queuewire.MaxResultBytes

// readResult returns the JSON object, array or string in a file, or else its text without the final line break. It returns nil without a file.
func readResult(name string) any {
	info, err := os.Stat(name)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return nil
	case err == nil && (!info.Mode().IsRegular() || info.Size() > maxResultFileBytes):
		return unreadableResult{fmt.Errorf("%s must be a regular file of at most %d KiB", resultFile, queuewire.MaxResultBytes>>10)}
	}
	data, err := os.ReadFile(name) //nolint:gosec // the worker has chosen the name
	if err != nil {
		return unreadableResult{err}
	}
	text, err := textfile.Decode(data)
	if err == nil {
		err = textfile.CheckUTF8(text)
	}
	switch {
	case err != nil:
		return unreadableResult{fmt.Errorf("%s: %w", resultFile, err)}
	case strings.IndexAny(strings.TrimSpace(text), `{["`) == 0 && json.Valid([]byte(text)): // a version such as 1.10 stays text
		return json.RawMessage(text)
	}
	return strings.TrimSuffix(text, "\n")
}
