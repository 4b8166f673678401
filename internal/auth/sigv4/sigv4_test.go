package sigv4

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"
)

// botocore has made these signatures, at signedAt, with the secret "secret".
const (
	signedURL = "http://localhost:9324/a%20b/c/?z=1&a.b=%2B%20&a=2"
	header    = "AWS4-HMAC-SHA256 Credential=KEY/20260102/eu-west-1/sqs/aws4_request, SignedHeaders=host;x-amz-date;x-amz-target;x-two, " +
		"Signature=3d2f3f04598f7ddb2a0c18c62b1183f95b2cdcae0a336ff4289023c653ffd16d"
	presignedURL = "http://localhost:9324/?Action=ListTopics&Version=2010-03-31&X-Amz-Algorithm=AWS4-HMAC-SHA256" +
		"&X-Amz-Credential=KEY%2F20260102%2Feu-west-1%2Fsns%2Faws4_request&X-Amz-Date=20260102T030405Z&X-Amz-Expires=3600&X-Amz-SignedHeaders=host" +
		"&X-Amz-Signature=16df2e269ec6303657a7b6944ade312001b522e59f509604705c66be9e5f7366"
)

var signedAt = time.Date(2026, 1, 2, 3, 4, 5, 0, time.UTC)

// TestCheck changes one text in a request, its body or the secret.
func TestCheck(t *testing.T) {
	const wrong = "does not match"
	for _, c := range []struct {
		presigned      bool
		old, new, want string
		later          time.Duration
	}{
		{},
		{later: MaxSkew},
		{later: -MaxSkew},
		{later: MaxSkew + time.Second, want: "Signature expired"},
		{later: -MaxSkew - time.Second, want: "not yet current"},
		{old: "secret", new: "other", want: wrong},
		{old: "{}", new: "{ }", want: wrong},
		{old: ":9324", new: ":9325", want: wrong},
		{old: "/c/", new: "/c", want: wrong},
		{old: "z=1", new: "z=1&X-Amz-Signature=1", want: wrong},
		{old: "ListQueues", new: "DeleteQueue", want: wrong},
		{old: "eu-west-1", new: "eu-west-2", want: wrong},
		{old: "/20260102/", new: "/20260101/", want: "Credential scope"},
		{old: "host;", new: "", want: "'Host' must be"},
		{old: "x-amz-target;", new: "", want: "'X-Amz-Target' must be"},
		{old: "x-two", new: "x-two;x-two", want: "different names"},
		{old: "HMAC", new: "ECDSA", want: "algorithm"},
		{old: "/aws4_request", new: "", want: "5 slash"},
		{presigned: true, later: time.Hour},
		{presigned: true, later: time.Hour + time.Second, want: "Signature expired"},
		{presigned: true, old: "=3600", new: "=7200", want: wrong},
		{presigned: true, old: "=3600", new: "=604801", want: "X-Amz-Expires"},
		{presigned: true, old: "ListTopics", new: "DeleteTopic", want: wrong},
	} {
		change := func(s string) string { return strings.Replace(s, c.old, c.new, 1) }
		r, body := httptest.NewRequest(http.MethodGet, change(presignedURL), nil), ""
		if !c.presigned {
			r, body = httptest.NewRequest(http.MethodPost, change(signedURL), nil), change("{}")
			r.Header = http.Header{"Authorization": {change(header)}, "X-Amz-Date": {"20260102T030405Z"}, "X-Amz-Target": {change("AmazonSQS.ListQueues")}, "X-Two": {"a   b"}}
		}
		s, err := Parse(r)
		if err == nil {
			err = s.Check(r, []byte(body), change("secret"), signedAt.Add(c.later))
		}
		if (err == nil) != (c.want == "") || err != nil && !strings.Contains(err.Text, c.want) {
			t.Errorf("%+v: got %v", c, err)
		}
	}
}

func FuzzParse(f *testing.F) {
	f.Add(header, "a=%")
	f.Add("", presignedURL[strings.Index(presignedURL, "?")+1:])
	f.Fuzz(func(t *testing.T, authorization, query string) {
		r := httptest.NewRequest(http.MethodGet, "http://localhost/", nil)
		r.Header, r.URL.RawQuery = http.Header{"Authorization": {authorization}, "X-Amz-Date": {"20260102T030405Z"}}, query
		if s, _ := Parse(r); s != nil && s.Check(r, nil, "another secret", signedAt) == nil {
			t.Error("accepted")
		}
	})
}
