package peercall

import (
	"encoding/binary"
	"errors"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/fanfold/fanfold/protocol"
)

// ErrMalformed says that a message of another node's server cannot be read.
var ErrMalformed = errors.New("its length is wrong")

// An error that a handler passes to its Reply reaches the caller as a text only, and the caller
// may try again. An error that is the result of the call needs its code, and is sent as an answer.
// Answers that can be such an error begin with one of these bytes.
const (
	succeeded byte = 0 // the result follows
	failed    byte = 1 // the error's code (int16, big-endian) and its text follow
)

// Success returns the beginning of an answer, to which the result is appended.
func Success() []byte { return []byte{succeeded} }

// Failure returns the answer for an error that is final.
func Failure(err error) []byte {
	code, text := protocol.ErrorOf(err)
	return append(binary.BigEndian.AppendUint16([]byte{failed}, uint16(code)), text...)
}

// Encode returns the answer for a result, or for err if that is not nil.
func Encode(result []byte, err error) []byte {
	if err != nil {
		return Failure(err)
	}
	return append(Success(), result...)
}

// Decode returns the result in an answer. The error is a *protocol.Error or ErrMalformed.
func Decode(answer []byte) (result []byte, err error) {
	if len(answer) > 0 && answer[0] == succeeded {
		return answer[1:], nil
	}
	if len(answer) > 2 && answer[0] == failed {
		if code := kerr.TypedErrorForCode(int16(binary.BigEndian.Uint16(answer[1:]))); code != nil {
			return nil, protocol.Errorf(code, "%s", answer[3:])
		}
	}
	return nil, ErrMalformed
}
