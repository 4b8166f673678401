package peercall

import (
	"encoding/binary"
	"errors"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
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
	// failedWithCause is followed by the error's code, the length of its cause (one byte), the cause and the text.
	failedWithCause byte = 2
)

// CausesLevel is the feature level from which all nodes understand FailureWithCause.
const CausesLevel = 15

// Success returns the beginning of an answer, to which the result is appended.
func Success() []byte { return []byte{succeeded} }

// Failure returns the answer for an error that is final.
func Failure(err error) []byte {
	code, text := protocol.ErrorOf(err)
	return append(binary.BigEndian.AppendUint16([]byte{failed}, uint16(code)), text...)
}

// FailureWithCause is like Failure, but keeps the error's queuewire.Cause. It needs CausesLevel.
func FailureWithCause(err error) []byte {
	code, text := protocol.ErrorOf(err)
	cause := queuewire.CauseOf(err)
	answer := binary.BigEndian.AppendUint16([]byte{failedWithCause}, uint16(code))
	answer = append(answer, byte(len(cause)))
	return append(append(answer, cause...), text...)
}

// Encode returns the answer for a result, or for err if that is not nil.
func Encode(result []byte, err error) []byte {
	if err != nil {
		return Failure(err)
	}
	return append(Success(), result...)
}

// Decode returns the result in an answer. The error is a *protocol.Error or ErrMalformed, or a *queuewire.Failure
// for an answer of FailureWithCause.
func Decode(answer []byte) (result []byte, err error) {
	if len(answer) > 0 && answer[0] == succeeded {
		return answer[1:], nil
	}
	if len(answer) > 2 && answer[0] == failed {
		if code := kerr.TypedErrorForCode(int16(binary.BigEndian.Uint16(answer[1:]))); code != nil {
			return nil, protocol.Errorf(code, "%s", answer[3:])
		}
	}
	if len(answer) > 3 && answer[0] == failedWithCause && len(answer) >= 4+int(answer[3]) {
		textAt := 4 + int(answer[3])
		if code := kerr.TypedErrorForCode(int16(binary.BigEndian.Uint16(answer[1:]))); code != nil {
			return nil, queuewire.Fail(code, queuewire.Cause(answer[4:textAt]), "%s", answer[textAt:])
		}
	}
	return nil, ErrMalformed
}
