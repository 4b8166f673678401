package aws

import (
	"cmp"
	"context"
	"fmt"
	"net/http"
	"net/url"
	"slices"

	"github.com/fanfold/fanfold/internal/queue/queueapi"
)

// Local makes requests within the process, for a caller who has logged in at another port.
type Local struct {
	Caller  queueapi.Caller
	Home    HomeRegion
	BaseURL string
	Region  string // empty: the default one
}

// DefaultRegion returns the region of a request that names none.
func (l Local) DefaultRegion() string { return cmp.Or(string(l.Home), defaultRegion) }

// Request returns a Query request. params are names and values in turn. [Request.Err] says if they are wrong.
func (l Local) Request(ctx context.Context, params ...string) *Request {
	r := &Request{
		server: &Server{cfg: Config{Home: l.Home, PublicURL: l.BaseURL}}, Caller: l.Caller, Region: cmp.Or(l.Region, l.DefaultRegion()),
		HTTP: (&http.Request{URL: &url.URL{Path: "/"}}).WithContext(ctx),
	}
	form := url.Values{}
	for pair := range slices.Chunk(params, 2) {
		form.Set(pair[0], pair[1])
	}
	r.tree.reset(false)
	r.Params = Params{t: &r.tree}
	r.tree.wrong = r.tree.parseQuery([]byte(form.Encode()))
	r.begin("", &Service{})
	return r
}

// MapParams returns the parameters of [Local.Request] that [Params.TextMap] reads as a map.
func MapParams(values map[string]string, list, keyName, valueName string) (params []string) {
	n := 0
	for key, value := range values {
		n++
		entry := fmt.Sprintf("%s.%d.", list, n)
		params = append(params, entry+keyName, key, entry+valueName, value)
	}
	return params
}
