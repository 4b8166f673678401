package management

import (
	"bytes"
	"encoding/json"
	"errors"
	"io"
	"net/http"

	"github.com/fanfold/fanfold/internal/gateway"
	"github.com/fanfold/fanfold/internal/queue/queueapi"
	"github.com/fanfold/fanfold/internal/text/units"
)

// The limits of bodies. A large one is a message, or a file of definitions.
const (
	maxBody      = 64 << 10
	maxLargeBody = 4 << 20
)

// withBody calls use with the body, while the node's memory has room for it and for its decoded form.
func (r *request) withBody(most int64, use func([]byte) error) error {
	var body gateway.Body
	defer body.Release()
	switch err := body.Read(r.service.Memory.Bodies, r.w, r.http, most); {
	case errors.Is(err, gateway.ErrNoRoom):
		return err
	case errors.Is(err, gateway.ErrTooLarge):
		gateway.Drain(r.http)
		return refuse(http.StatusRequestEntityTooLarge, "a body has at most %s", units.FormatBytes(most))
	case err != nil:
		return refuse(http.StatusBadRequest, "%v", err)
	}
	room, err := r.service.Memory.Decoded.Take(r.http.Context(), "", queueapi.JSONCost*len(body.Bytes))
	if err != nil {
		return err
	}
	defer room.Release()
	return use(body.Bytes)
}

// withJSON is withBody that decodes into a struct. Fields that the struct lacks are ignored, as in RabbitMQ, so that
// an answer can be sent back.
func (r *request) withJSON(most int64, into any, use func() error) error {
	return r.withBody(most, func(body []byte) error {
		in := json.NewDecoder(bytes.NewReader(body))
		in.UseNumber()
		if err := in.Decode(into); err != nil && !errors.Is(err, io.EOF) {
			return refuse(http.StatusBadRequest, "the body is not the JSON that this call takes: %v", err)
		}
		if in.More() {
			return refuse(http.StatusBadRequest, "the body has more than one JSON value")
		}
		return use()
	})
}

// flag is a boolean that may come in quotes, as rabbitmqadmin sends it.
type flag bool

func (f *flag) UnmarshalJSON(text []byte) error {
	if s := string(text); s == `"true"` || s == `"false"` {
		text = text[1 : len(text)-1]
	}
	return json.Unmarshal(text, (*bool)(f))
}
