package httpapi

import (
	"encoding/json"
	"maps"
	"net/http"
	"net/url"
	"reflect"
	"slices"
	"strings"
	"testing"
)

type parameter struct {
	Name, In string
	Ref      string `json:"$ref"`
}

func TestDocumentHasTheRoutes(t *testing.T) {
	var doc struct {
		Paths map[string]map[string]struct {
			Parameters  []parameter
			RequestBody any
		}
		Components struct {
			Parameters map[string]parameter
			Schemas    map[string]struct {
				Properties map[string]struct{ Enum []string }
			}
		}
	}
	if err := json.Unmarshal(document, &doc); err != nil {
		t.Fatal(err)
	}
	operations := 0
	for _, methods := range doc.Paths {
		operations += len(methods)
	}
	if operations != len(routes) {
		t.Errorf("the document has %d operations, and there are %d routes", operations, len(routes))
	}
	for _, r := range routes {
		op, ok := doc.Paths[r.path][strings.ToLower(r.method)]
		var query []string
		for _, p := range op.Parameters {
			if p.Ref != "" {
				p = doc.Components.Parameters[strings.TrimPrefix(p.Ref, "#/components/parameters/")]
			}
			if p.In == "query" {
				query = append(query, p.Name)
			}
		}
		if !ok || !slices.Equal(query, r.query) || (op.RequestBody != nil) != (r.body > 0) {
			t.Errorf("%s %s takes %v and a body of %d bytes; the document says %+v", r.method, r.path, r.query, r.body, op)
		}
	}
	for name, value := range map[string]any{"Spec": reflect.Zero(wholeSpec).Interface(), "Message": message{}, "Counts": listed{}, "Problem": problem{}, "Result": result{}} {
		var fields []string
		for f := range reflect.TypeOf(value).Fields() {
			if field, _, _ := strings.Cut(f.Tag.Get("json"), ","); field != "" {
				fields = append(fields, field)
			}
		}
		slices.Sort(fields)
		if described := slices.Sorted(maps.Keys(doc.Components.Schemas[name].Properties)); !slices.Equal(fields, described) {
			t.Errorf("%s has the fields %v; the document says %v", name, fields, described)
		}
	}
	codes := doc.Components.Schemas["Problem"].Properties["code"].Enum
	for kind := range statuses {
		if !slices.Contains(codes, string(kind)) {
			t.Errorf("the document lacks the code %s", kind)
		}
	}
}

// FuzzRequests checks that bad input is the caller's mistake, and never a panic or a 503.
func FuzzRequests(f *testing.F) {
	f.Add("max=5&wait=1.5s&topics=true", []byte(`{"messages":[{"key":"k","value":"eA==","value_encoding":"base64","headers":[{"key":"h"}],"delay":"1h"}]}`))
	f.Add("group=%zz", []byte(`{"partitions":2,"visibility":"30s","configs":{"a":"b"},"dead_letter_topic":""}`))
	f.Fuzz(func(t *testing.T, query string, body []byte) {
		r := request{http: &http.Request{URL: &url.URL{RawQuery: query}}, body: body}
		ofQuery := r.parseQuery([]string{"group", "max", "wait", "topics"})
		most, wait := r.most(1, 100), r.duration("wait", r.durationParameter("wait"))
		r.flag("topics")
		if r.wrong == nil && (most < 1 || most > 100 || wait < 0) {
			t.Errorf("max %d and wait %v are accepted", most, wait)
		}
		_, ofBatch := r.parseBatch()
		_, ofSpec := r.parseSpec()
		for _, err := range []error{ofQuery, ofBatch, ofSpec} {
			if err != nil && problemOf(err).Status != http.StatusBadRequest {
				t.Errorf("%v has status %d", err, problemOf(err).Status)
			}
		}
	})
}
