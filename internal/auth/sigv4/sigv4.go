// Package sigv4 checks AWS's Signature Version 4, in the Authorization header of a request or in a
// presigned URL. It knows no keys: [Parse] says which one a request names, and [Signature.Check] takes
// its secret.
package sigv4

import (
	"cmp"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"net/http"
	"net/url"
	"path"
	"slices"
	"strconv"
	"strings"
	"time"
)

const (
	algorithm  = "AWS4-HMAC-SHA256"
	timeLayout = "20060102T150405Z"

	// MaxSkew is how far the clock of a client may be off.
	MaxSkew = 15 * time.Minute
	// maxExpiry is how long a presigned URL may be valid.
	maxExpiry = 7 * 24 * time.Hour
)

// Error is why a request is refused. Its text never has a secret, or the right signature.
type Error struct {
	Text string
}

func (e *Error) Error() string { return e.Text }

func refuse(format string, args ...any) *Error {
	return &Error{fmt.Sprintf(format, args...)}
}

// Signature is what a request says about its signature.
type Signature struct {
	KeyID, Region, Service string

	day     string
	at      time.Time
	expiry  time.Duration // 0: it is no presigned URL
	headers []string
	sum     string
	inQuery bool
}

// Parse returns the signature of a request, or nil if it has none.
func Parse(r *http.Request) (*Signature, *Error) {
	if header := r.Header.Get("Authorization"); header != "" {
		return parseHeader(header, r.Header)
	}
	if !strings.Contains(r.URL.RawQuery, "X-Amz-Signature=") {
		return nil, nil
	}
	q := r.URL.Query()
	s, err := parseFields(q.Get("X-Amz-Algorithm"), q.Get("X-Amz-Credential"), q.Get("X-Amz-SignedHeaders"), q.Get("X-Amz-Signature"), q.Get("X-Amz-Date"))
	if err != nil {
		return nil, err
	}
	if s.inQuery = true; q.Has("X-Amz-Expires") {
		seconds, err := strconv.ParseInt(q.Get("X-Amz-Expires"), 10, 32)
		if s.expiry = time.Duration(seconds) * time.Second; err != nil || s.expiry <= 0 || s.expiry > maxExpiry {
			return nil, refuse("X-Amz-Expires must be from 1 to 604800 seconds.")
		}
	}
	return s, nil
}

func parseHeader(authorization string, header http.Header) (*Signature, *Error) {
	scheme, list, _ := strings.Cut(authorization, " ")
	var credential, headers, sum string
	for part := range strings.SplitSeq(list, ",") {
		switch name, value, _ := strings.Cut(strings.TrimSpace(part), "="); name {
		case "Credential":
			credential = value
		case "SignedHeaders":
			headers = value
		case "Signature":
			sum = value
		}
	}
	date := header.Get("X-Amz-Date")
	if date == "" {
		date = header.Get("Date")
		if at, err := http.ParseTime(date); err == nil {
			date = at.UTC().Format(timeLayout)
		}
	}
	s, err := parseFields(scheme, credential, headers, sum, date)
	// This header names the action. If it were not signed, a request could be sent again as another one.
	if err == nil && header.Get("X-Amz-Target") != "" && !slices.Contains(s.headers, "x-amz-target") {
		return nil, refuse("'X-Amz-Target' must be a 'SignedHeader' in the AWS Authorization.")
	}
	return s, err
}

const maxSignedHeaders = 100

func parseFields(scheme, credential, headers, sum, date string) (*Signature, *Error) {
	scope := strings.SplitN(credential, "/", 6)
	at, err := time.Parse(timeLayout, date)
	names := strings.SplitN(headers, ";", maxSignedHeaders+1)
	switch {
	case scheme != algorithm:
		return nil, refuse("Unsupported AWS 'algorithm'. Sign the request with %s.", algorithm)
	case len(scope) != 5 || scope[4] != "aws4_request":
		return nil, refuse("Credential must have exactly 5 slash-delimited elements, e.g. keyid/date/region/service/aws4_request.")
	case sum == "":
		return nil, refuse("Authorization requires the 'Signature' parameter.")
	case err != nil:
		return nil, refuse("Authorization requires 'X-Amz-Date' in ISO-8601 basic format, or a 'Date' header.")
	case !slices.Contains(names, "host"):
		return nil, refuse("'Host' must be a 'SignedHeader' in the AWS Authorization.")
	case len(names) > maxSignedHeaders || !slices.IsSorted(names) || len(slices.Compact(slices.Clone(names))) != len(names):
		return nil, refuse("'SignedHeaders' must be at most %d different names, sorted.", maxSignedHeaders)
	}
	return &Signature{KeyID: scope[0], day: scope[1], Region: scope[2], Service: scope[3], at: at, headers: names, sum: sum}, nil
}

// Check returns nil if the request, as it was received, is signed with this secret and is valid now.
func (s *Signature) Check(r *http.Request, body []byte, secret string, now time.Time) *Error {
	stamp := func(t time.Time) string { return t.UTC().Format(timeLayout) }
	lasts := cmp.Or(s.expiry, MaxSkew)
	switch { // SDKs correct their clocks when they see these texts
	case s.at.Before(now.Add(-lasts)):
		return refuse("Signature expired: %s is now earlier than %s (%s - %v.)", stamp(s.at), stamp(now.Add(-lasts)), stamp(now), lasts)
	case s.at.After(now.Add(MaxSkew)):
		return refuse("Signature not yet current: %s is still later than %s (%s + %v.)", stamp(s.at), stamp(now.Add(MaxSkew)), stamp(now), MaxSkew)
	case s.day != stamp(s.at)[:8]:
		return refuse("Date in Credential scope does not match YYYYMMDD from ISO-8601 version of date from HTTP.")
	case s.inQuery && r.Header.Get("X-Amz-Target") != "" && !slices.Contains(s.headers, "x-amz-target"):
		return refuse("'X-Amz-Target' must be one of 'X-Amz-SignedHeaders'.")
	case !hmac.Equal([]byte(s.sum), []byte(s.compute(r, body, secret))):
		return refuse("The request signature we calculated does not match the signature you provided. " +
			"Check your AWS Secret Access Key and signing method. A proxy must pass the Host header and the path on unchanged.")
	}
	return nil
}

// compute returns the right signature. The body always counts: SQS and SNS have no unsigned payloads.
func (s *Signature) compute(r *http.Request, body []byte, secret string) string {
	request := sha256.New()
	fmt.Fprintf(request, "%s\n%s\n%s\n", r.Method, canonicalPath(r.URL.EscapedPath()), s.canonicalQuery(r.URL.RawQuery))
	for _, name := range s.headers {
		fmt.Fprintf(request, "%s:%s\n", name, canonicalHeader(r, name))
	}
	fmt.Fprintf(request, "\n%s\n%x", strings.Join(s.headers, ";"), sha256.Sum256(body))

	scope := []string{s.day, s.Region, s.Service, "aws4_request"}
	text := fmt.Sprintf("%s\n%s\n%s\n%x", algorithm, s.at.Format(timeLayout), strings.Join(scope, "/"), request.Sum(nil))
	key := []byte("AWS4" + secret)
	for _, part := range append(scope, text) {
		mac := hmac.New(sha256.New, key)
		mac.Write([]byte(part))
		key = mac.Sum(nil)
	}
	return hex.EncodeToString(key)
}

// Sign adds an Authorization header to a request, for tests and tools that call a gateway.
func Sign(r *http.Request, body []byte, keyID, secret, region, service string, at time.Time) {
	at = at.UTC()
	r.Header.Set("X-Amz-Date", at.Format(timeLayout))
	s := Signature{Region: region, Service: service, day: at.Format("20060102"), at: at, headers: []string{"host"}}
	for name := range r.Header {
		s.headers = append(s.headers, strings.ToLower(name))
	}
	slices.Sort(s.headers)
	r.Header.Set("Authorization", fmt.Sprintf("%s Credential=%s/%s/%s/%s/aws4_request, SignedHeaders=%s, Signature=%s",
		algorithm, keyID, s.day, region, service, strings.Join(s.headers, ";"), s.compute(r, body, secret)))
}

// canonicalPath escapes a path a second time, as all services but S3 want it.
func canonicalPath(escaped string) string {
	clean := path.Clean("/" + escaped)
	if strings.HasSuffix(escaped, "/") && clean != "/" {
		clean += "/"
	}
	return strings.ReplaceAll(escape(clean), "%2F", "/")
}

func escape(s string) string { return strings.ReplaceAll(url.QueryEscape(s), "+", "%20") }

func (s *Signature) canonicalQuery(raw string) string {
	again := func(text string) string {
		if plain, err := url.QueryUnescape(text); err == nil {
			text = plain
		}
		return escape(text)
	}
	var pairs []string
	for pair := range strings.SplitSeq(raw, "&") {
		if name, value, _ := strings.Cut(pair, "="); pair != "" && (name != "X-Amz-Signature" || !s.inQuery) {
			pairs = append(pairs, again(name)+"\x00"+again(value)) // so that they sort by name first
		}
	}
	slices.Sort(pairs)
	return strings.ReplaceAll(strings.Join(pairs, "&"), "\x00", "=")
}

func canonicalHeader(r *http.Request, name string) string {
	switch name { // net/http takes these out of the header
	case "host":
		return r.Host
	case "transfer-encoding":
		return strings.Join(r.TransferEncoding, ",")
	}
	var values []string
	for _, value := range r.Header.Values(name) {
		values = append(values, strings.Join(strings.Fields(value), " "))
	}
	return strings.Join(values, ",")
}
