package outbox

import (
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/protocol/record"
)

// Names of headers.
const (
	headerID    = "ce_id"
	headerAfter = "fanfold.deliver.after"
	headerAt    = "fanfold.deliver.at"
)

// An orderKey identifies the rows of a topic that must stay in order. It is the hash of their key, and is unique
// for a row without a key.
type orderKey [16]byte

// A row is a row of the table on its way to a broker.
type row struct {
	seq        int64
	orderKey   orderKey
	key, value []byte
	headers    []record.RecordHeader

	// partition is the partition that the row was assigned to.
	partition int32
	// skipped is true if the row was not sent because it belongs to another scan.
	skipped bool
	stored  bool
	// refusal is the reason why the row cannot be published as it is.
	refusal error
}

// headersOf returns the headers that the Go library's Publish gives to such a message.
func headersOf(column []byte, id string, priority uint8, delayMillis int64) ([]record.RecordHeader, error) {
	headers, err := parseHeaders(column)
	if err != nil {
		return nil, fmt.Errorf("its headers cannot be read: %w", err)
	}
	headers = slices.DeleteFunc(headers, func(h record.RecordHeader) bool {
		name := string(h.Key)
		return name == headerID || priority > 0 && name == queuewire.HeaderPriority || delayMillis > 0 && (name == headerAfter || name == headerAt)
	})
	headers = append(headers, header(headerID, []byte(id)))
	if priority > 0 {
		headers = append(headers, header(queuewire.HeaderPriority, queuewire.FormatPriority(priority)))
	}
	if delayMillis > 0 {
		headers = append(headers, header(headerAfter, strconv.AppendInt(nil, min(delayMillis, queuewire.MaxDelay.Milliseconds()), 10)))
	}
	return headers, nil
}

func header(name string, value []byte) record.RecordHeader {
	return record.RecordHeader{Key: []byte(name), Value: value}
}

// parseHeaders reads an object of strings, or a list as the HTTP API has it.
func parseHeaders(column []byte) (headers []record.RecordHeader, err error) {
	if len(column) == 0 {
		return nil, nil
	}
	if column[0] == '{' {
		var object map[string]string
		if err := json.Unmarshal(column, &object); err != nil {
			return nil, err
		}
		for _, name := range slices.Sorted(maps.Keys(object)) {
			headers = append(headers, header(name, []byte(object[name])))
		}
		return headers, nil
	}
	var list []queuewire.OutboxHeader
	if err := json.Unmarshal(column, &list); err != nil {
		return nil, errors.New("the key and the value of each must be strings")
	}
	for _, h := range list {
		var value []byte
		switch {
		case h.Value == nil:
		case h.Encoding == "":
			value = []byte(*h.Value)
		case h.Encoding == "base64":
			if value, err = base64.StdEncoding.DecodeString(*h.Value); err != nil {
				return nil, err
			}
		default:
			return nil, errors.New("value_encoding can only be base64")
		}
		headers = append(headers, header(h.Key, value))
	}
	return headers, nil
}
