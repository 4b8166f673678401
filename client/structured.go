package client

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"reflect"
	"strings"
	"time"
)

// In CloudEvents' structured mode, the value of a message is the whole event: its attributes and its
// data. The content type says so.
const structuredType = "application/cloudevents"

type structuredEvent struct {
	ID          string          `json:"id"`
	Type        string          `json:"type"`
	Source      string          `json:"source"`
	Time        string          `json:"time"`
	Correlation string          `json:"correlationid"`
	Causation   string          `json:"causationid"`
	Data        json.RawMessage `json:"data"`
	Binary      []byte          `json:"data_base64"`
}

// contentType returns the content-type header, in any letter case.
func (m *Message) contentType() []byte {
	for _, h := range m.Headers {
		if strings.EqualFold(h.Key, headerContent) {
			return h.Value
		}
	}
	return nil
}

func (m *Message) structured() bool {
	kind := m.contentType()
	return len(kind) >= len(structuredType) && strings.EqualFold(string(kind[:len(structuredType)]), structuredType)
}

func (m *Message) structuredEvent() (e structuredEvent, err error) {
	if err := json.Unmarshal(m.Value, &e); err != nil {
		return structuredEvent{}, fmt.Errorf("read it as a CloudEvent: %w", err)
	}
	return e, nil
}

func (e *structuredEvent) envelope(id string) Envelope {
	at, _ := time.Parse(time.RFC3339Nano, e.Time) // a wrong one counts as none
	return Envelope{ID: cmp.Or(e.ID, id), Type: e.Type, Source: e.Source, Time: at, Correlation: e.Correlation, Causation: e.Causation}
}

// decodeJSON decodes the value of a message, or the data of the event that it is.
func (m *Message) decodeJSON(into any) error {
	if !m.structured() {
		return json.Unmarshal(m.Value, into)
	}
	t := reflect.TypeOf(into)
	if hasField(t, "specversion") {
		return json.Unmarshal(m.Value, into)
	}
	e, err := m.structuredEvent()
	if err != nil {
		return err
	}
	data := e.Data
	if len(e.Binary) > 0 {
		data = e.Binary
	}
	if hasField(t, "data") { // it is the event's, unless the data has a field of that name too
		var inner struct{ Data json.RawMessage }
		if json.Unmarshal(data, &inner) != nil || inner.Data == nil {
			return json.Unmarshal(m.Value, into)
		}
	}
	if len(data) == 0 || string(data) == "null" {
		return errors.New("it is a CloudEvent without data")
	}
	return json.Unmarshal(data, into)
}

// hasField reports whether t is a struct, or points to one, with a field of that name in JSON.
func hasField(t reflect.Type, name string) bool {
	for t.Kind() == reflect.Pointer {
		t = t.Elem()
	}
	if t.Kind() != reflect.Struct {
		return false
	}
	for _, f := range reflect.VisibleFields(t) {
		tag, _, _ := strings.Cut(f.Tag.Get("json"), ",")
		if f.IsExported() && strings.EqualFold(cmp.Or(tag, f.Name), name) {
			return true
		}
	}
	return false
}
