package declared

import (
	"encoding/json"
	"maps"
	"slices"
)

// What has become of an entry. In a dry run, it is what would.
const (
	Created = "created"
	Changed = "changed"
	Deleted = "deleted"
	Exists  = "exists" // as the file says
	Absent  = "absent" // likewise
	Failed  = "failed"
	Skipped = "skipped" // Fanfold has no such thing, or only a part of it
)

// Mode says how to apply one entry.
type Mode struct {
	DryRun bool `json:"dry_run,omitempty"`
	// Planned has what the entry needs and earlier entries of a dry run would have created.
	Planned []Ref `json:"planned,omitempty"`
	// Confirmed creates a [Subscription] without asking its endpoint. That needs the permission to alter the cluster.
	Confirmed bool `json:"confirmed,omitempty"`
	// Salt is the value from which an [SNSTopic] derives the ids of its subscriptions in the source of a mirror.
	Salt string `json:"salt,omitempty"`
	// StartMillis is the time from which a [Schedule] counts its interval in the source of a mirror.
	StartMillis int64 `json:"start_ms,omitempty"`
	// OnlyCreate leaves the settings of a [Queue] that exists as they are.
	OnlyCreate bool `json:"-"`
}

// Plans reports whether a thing of this kind is among Planned.
func (m Mode) Plans(kind string) bool {
	return slices.ContainsFunc(m.Planned, func(r Ref) bool { return r.Kind == kind })
}

// Do makes the change that an outcome tells, unless there is none or this is a dry run.
func (m Mode) Do(o Outcome, change func() error) (Outcome, error) {
	if m.DryRun || !o.Differs() {
		return o, nil
	}
	return o, change()
}

// Outcome is what applying an entry has done, or would do.
type Outcome struct {
	Result     string   `json:"result"`
	Detail     string   `json:"detail,omitempty"` // why it has failed or is skipped, or a remark
	Changes    []Change `json:"changes,omitempty"`
	Risks      []string `json:"risks,omitempty"`       // harm that a person has to accept
	PushSecret string   `json:"push_secret,omitempty"` // that was just made; it is never shown again
}

// Change is a value that differs. An empty text means none.
type Change struct {
	What   string `json:"what"`
	Before string `json:"before"`
	After  string `json:"after"`
}

// Outcome returns the outcome for a thing that exists or not, before its fields are compared.
func (m *Mark) Outcome(exists bool) Outcome {
	switch {
	case m.Absent && exists:
		return Outcome{Result: Deleted}
	case m.Absent:
		return Outcome{Result: Absent}
	case exists:
		return Outcome{Result: Exists}
	}
	return Outcome{Result: Created}
}

// Differs reports whether the cluster was not as the entry says.
func (o Outcome) Differs() bool {
	return o.Result == Created || o.Result == Changed || o.Result == Deleted
}

// Compare notes a change, if the values differ.
func (o *Outcome) Compare(what, before, after string) {
	if before == after {
		return
	}
	o.Changes = append(o.Changes, Change{what, before, after})
	if o.Result == Exists {
		o.Result = Changed
	}
}

// CompareAll compares the values that are wanted. same, if it is not nil, accepts other spellings of a value.
func (o *Outcome) CompareAll(prefix string, has, wanted Texts, same func(a, b string) bool) {
	for _, name := range slices.Sorted(maps.Keys(wanted)) {
		if same == nil || !same(has[name], wanted[name]) {
			o.Compare(prefix+name, has[name], wanted[name])
		}
	}
}

// ComparePolicies compares two policies by the JSON that they have in the management API.
func (o *Outcome) ComparePolicies(before, after any) {
	has, wanted := policyFields(before), policyFields(after)
	for name := range has {
		wanted[name] += "" // a key that the file lacks is removed
	}
	o.CompareAll("", has, wanted, nil)
}

// policyFields returns the fields of a policy's JSON together with those of its definition.
func policyFields(policy any) Texts {
	var fields, definition map[string]json.RawMessage
	text, _ := json.Marshal(policy)             // it has only JSON's values
	_ = json.Unmarshal(text, &fields)           // a missing policy has none
	if string(fields["definition"]) != "null" { // an empty one, which would clear the map
		_ = json.Unmarshal(fields["definition"], &definition)
		maps.Copy(fields, definition)
	}
	texts := Texts{}
	for name, value := range fields {
		if name != "definition" && name != "name" && name != "vhost" {
			texts[name] = string(value)
		}
	}
	return texts
}
