// Package accesskey has the access keys with which users sign requests to SQS and SNS: how the
// metadata stores them, and how the command line asks for them.
//
// A call is a tagged field of AlterUserScramCredentials, so it needs the right to alter users. The
// request also has one deletion of an unknown mechanism. Its result carries the error of the call, and
// a broker that does not know the field refuses it.
package accesskey

import (
	"crypto/rand"
	"encoding/json"
	"time"

	"github.com/twmb/franz-go/pkg/kbin"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// Prefix and a key's id are the key of its definition in the metadata.
const Prefix = "key/"

// MaxPerUser is how many keys a user may have.
const MaxPerUser = 20

// Key is an access key.
type Key struct {
	ID      string    `json:"access_key_id"`
	Secret  string    `json:"secret_access_key,omitempty"`
	User    string    `json:"user"`
	Created time.Time `json:"created"`
}

// New returns a key whose id and secret are as long as AWS's. The id does not begin as theirs do.
func New(user string, now time.Time) Key {
	return Key{ID: "FFAK" + rand.Text()[:16], Secret: (rand.Text() + rand.Text())[:40], User: user, Created: now.UTC().Truncate(time.Second)}
}

// Stored returns the value of the key's definition.
func (k Key) Stored() string {
	b, _ := json.Marshal(k) // it has nothing that could fail
	return string(b)
}

// Parse undoes Stored.
func Parse(stored string) (k Key, ok bool) {
	ok = json.Unmarshal([]byte(stored), &k) == nil && k.Secret != "" && k.User != ""
	return k, ok
}

// The verbs of a Call.
const (
	Create = "create"
	List   = "list"
	Delete = "delete"
)

// Call is what a client asks for. Its answer is the keys that were created, listed or deleted. Only a
// created one has its secret.
type Call struct {
	Verb string `json:"verb"`
	User string `json:"user,omitempty"` // for Create and List; a List without it has all keys
	ID   string `json:"access_key_id,omitempty"`
}

const tag = 10000

// Request returns the request for a call.
func (c Call) Request() *kmsg.AlterUserSCRAMCredentialsRequest {
	req := kmsg.NewPtrAlterUserSCRAMCredentialsRequest()
	req.Deletions = []kmsg.AlterUserSCRAMCredentialsRequestDeletion{{Name: c.User}}
	set(&req.UnknownTags, c)
	return req
}

// CallOf returns the call of a request, if it is one. A call that cannot be read has no verb.
func CallOf(req *kmsg.AlterUserSCRAMCredentialsRequest) (Call, bool) {
	return get[Call](&req.UnknownTags)
}

// Answer adds keys to a response.
func Answer(resp *kmsg.AlterUserSCRAMCredentialsResponse, keys []Key) { set(&resp.UnknownTags, keys) }

// AnswerOf returns the keys of a response, if the broker has understood the call.
func AnswerOf(resp *kmsg.AlterUserSCRAMCredentialsResponse) ([]Key, bool) {
	return get[[]Key](&resp.UnknownTags)
}

func set(tags *kmsg.Tags, v any) {
	b, _ := json.Marshal(v) // it has nothing that could fail
	tags.Set(tag, kbin.AppendCompactBytes(nil, b))
}

func get[T any](tags *kmsg.Tags) (v T, found bool) {
	tags.Each(func(key uint32, b []byte) {
		if key != tag {
			return
		}
		var read T
		r := kbin.Reader{Src: b}
		if found = true; json.Unmarshal(r.CompactBytes(), &read) == nil {
			v = read
		}
	})
	return v, found
}
