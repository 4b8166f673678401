package acl

import (
	"fmt"
	"math/rand/v2"
	"net/netip"
	"slices"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/internal/auth/principal"
	"github.com/fanfold/fanfold/internal/testing/longtest"
)

var (
	alice = principal.User("alice")
	bob   = principal.User("bob")
)

// rule reads a rule such as "allow alice read topic orders-* 10.0.0.1".
func rule(t testing.TB, text string) Rule {
	t.Helper()
	words := strings.Fields(text)
	r := Rule{Principal: principal.User(words[1]), Name: words[4], Pattern: Literal, Host: Any}
	var errs [3]error
	r.Permission, errs[0] = kmsg.ParseACLPermissionType(words[0])
	r.Operation, errs[1] = kmsg.ParseACLOperation(words[2])
	r.Type, errs[2] = kmsg.ParseACLResourceType(words[3])
	if prefix, ok := strings.CutSuffix(r.Name, "*"); ok && prefix != "" {
		r.Name, r.Pattern = prefix, Prefixed
	}
	if len(words) > 5 {
		r.Host = words[5]
	}
	for _, err := range append(errs[:], r.Validate()) {
		if err != nil {
			t.Fatalf("%q: %v", text, err)
		}
	}
	return r
}

func rules(t testing.TB, texts ...string) []Rule {
	var all []Rule
	for _, text := range texts {
		all = append(all, rule(t, text))
	}
	return all
}

func from(address string) netip.Addr { return PlainAddr(netip.MustParseAddr(address)) }

func TestAllowed(t *testing.T) {
	here := from("127.0.0.1")
	for name, c := range map[string]struct {
		rules  []string
		who    principal.Principal
		host   netip.Addr
		policy Policy
		topic  string
		want   Operations
	}{
		"nothing":             {nil, alice, here, Policy{}, "t", 0},
		"another's":           {[]string{"allow bob read topic t"}, alice, here, Policy{}, "t", 0},
		"read":                {[]string{"allow alice read topic t"}, alice, here, Policy{}, "t", Set(Read, Describe)},
		"another topic":       {[]string{"allow alice read topic t"}, alice, here, Policy{}, "tt", 0},
		"another type":        {[]string{"allow alice read group t"}, alice, here, Policy{}, "t", 0},
		"configs":             {[]string{"allow alice alter_configs topic t"}, alice, here, Policy{}, "t", Set(AlterConfigs, DescribeConfigs)},
		"all topics":          {[]string{"allow alice delete topic *"}, alice, here, Policy{}, "t", Set(Delete, Describe)},
		"everyone":            {[]string{"allow * alter topic t"}, alice, here, Policy{}, "t", Set(Alter, Describe)},
		"two rules":           {[]string{"allow alice read topic t", "allow * write topic *"}, alice, here, Policy{}, "t", Set(Read, Write, Describe)},
		"prefix":              {[]string{"allow alice read topic or*"}, alice, here, Policy{}, "orders", Set(Read, Describe)},
		"prefixes":            {[]string{"allow alice read topic o*", "allow alice write topic orders*", "allow alice create topic or*"}, alice, here, Policy{}, "orde", Set(Read, Create, Describe)},
		"read denied":         {[]string{"allow alice all topic t", "deny alice read topic t"}, alice, here, Policy{}, "t", everything &^ Set(Read)},
		"describe denied":     {[]string{"allow alice read topic t", "deny alice describe topic t"}, alice, here, Policy{}, "t", Set(Read)},
		"denied by prefix":    {[]string{"allow alice read topic tea", "deny * all topic t*"}, alice, here, Policy{}, "tea", 0},
		"denied to a host":    {[]string{"allow alice read topic t", "deny alice read topic t 10.0.0.1"}, alice, from("10.0.0.1"), Policy{}, "t", Set(Describe)},
		"denied to another":   {[]string{"allow alice read topic t", "deny alice read topic t 10.0.0.2"}, alice, from("10.0.0.1"), Policy{}, "t", Set(Read, Describe)},
		"long address":        {[]string{"allow alice read topic t 0:0:0:0:0:0:0:1"}, alice, from("::1"), Policy{}, "t", Set(Read, Describe)},
		"short address":       {[]string{"allow alice read topic t ::1"}, alice, from("0:0:0:0:0:0:0:1"), Policy{}, "t", Set(Read, Describe)},
		"IPv4 over IPv6":      {[]string{"allow alice read topic t 10.0.0.1"}, alice, from("::ffff:10.0.0.1"), Policy{}, "t", Set(Read, Describe)},
		"zone":                {[]string{"allow alice read topic t fe80::1"}, alice, from("fe80::1%eth0"), Policy{}, "t", Set(Read, Describe)},
		"super user":          {[]string{"deny * all topic *"}, alice, here, Policy{SuperUsers: map[principal.Principal]bool{alice: true}}, "t", everything},
		"uncovered":           {[]string{"allow bob read topic x"}, alice, here, Policy{AllowUncovered: true}, "t", everything},
		"covered for another": {[]string{"allow bob read topic t"}, alice, here, Policy{AllowUncovered: true}, "t", 0},
		"covered by prefix":   {[]string{"allow bob read topic t*"}, alice, here, Policy{AllowUncovered: true}, "tea", 0},
		"covered with all":    {[]string{"allow bob read topic *"}, alice, here, Policy{AllowUncovered: true}, "t", 0},
		"covered elsewhere":   {[]string{"allow bob read group t"}, alice, here, Policy{AllowUncovered: true}, "t", everything},
	} {
		i := NewImage(slices.Values(rules(t, c.rules...)))
		if got := i.Allowed(&c.policy, Asker{c.who, c.host}, Topic, c.topic); got != c.want {
			t.Errorf("%s: allowed are %v; want %v", name, got.All(), c.want.All())
		}
	}
}

func TestAllowedSomewhere(t *testing.T) {
	for name, c := range map[string]struct {
		rules  []string
		policy Policy
		want   bool
	}{
		"nothing":                     {nil, Policy{}, false},
		"one topic":                   {[]string{"allow alice write topic t"}, Policy{}, true},
		"one topic of all":            {[]string{"allow * write topic t"}, Policy{}, true},
		"read alone":                  {[]string{"allow alice read topic t"}, Policy{}, false},
		"another host":                {[]string{"allow alice write topic t 10.0.0.1"}, Policy{}, false},
		"denied topic":                {[]string{"allow alice write topic t", "deny * write topic t"}, Policy{}, false},
		"denied prefix":               {[]string{"allow alice write topic tea*", "deny alice write topic t*"}, Policy{}, false},
		"denied part":                 {[]string{"allow alice write topic t*", "deny alice write topic tea*", "deny alice write topic t"}, Policy{}, true},
		"all but one":                 {[]string{"allow alice write topic *", "deny alice write topic tea*"}, Policy{}, true},
		"all denied":                  {[]string{"allow alice write topic t", "deny * all topic *"}, Policy{}, false},
		"super user":                  {[]string{"deny * all topic *"}, Policy{SuperUsers: map[principal.Principal]bool{alice: true}}, true},
		"uncovered":                   {[]string{"allow bob write topic t"}, Policy{AllowUncovered: true}, true},
		"all covered, nothing for us": {[]string{"allow bob write topic *"}, Policy{AllowUncovered: true}, false},
	} {
		i := NewImage(slices.Values(rules(t, c.rules...)))
		if got := i.AllowedSomewhere(&c.policy, Asker{alice, from("127.0.0.1")}, Topic, Write); got != c.want {
			t.Errorf("%s: got %v", name, got)
		}
	}
}

func TestFilter(t *testing.T) {
	text := func(s string) *string { return &s }
	all := rules(t, "allow alice read topic tea", "allow alice read topic te*", "deny bob write topic *", "allow alice read group tea ::1", "allow alice all topic tea")
	any := Filter{Type: kmsg.ACLResourceTypeAny, Pattern: AnyPattern, Operation: kmsg.ACLOperationAny, Permission: kmsg.ACLPermissionTypeAny}
	with := func(change func(*Filter)) Filter { f := any; change(&f); return f }
	for name, c := range map[string]struct {
		filter Filter
		want   []int
	}{
		"any":       {any, []int{0, 1, 2, 3, 4}},
		"type":      {with(func(f *Filter) { f.Type = Group }), []int{3}},
		"name":      {with(func(f *Filter) { f.Name = text("tea") }), []int{0, 3, 4}},
		"literal":   {with(func(f *Filter) { f.Pattern, f.Name = Literal, text("*") }), []int{2}},
		"prefixed":  {with(func(f *Filter) { f.Pattern = Prefixed }), []int{1}},
		"match":     {with(func(f *Filter) { f.Type, f.Pattern, f.Name = Topic, Match, text("tea") }), []int{0, 1, 2, 4}},
		"principal": {with(func(f *Filter) { f.Principal = text("User:bob") }), []int{2}},
		"host":      {with(func(f *Filter) { f.Host = text("0:0:0:0:0:0:0:1") }), []int{3}},
		"all hosts": {with(func(f *Filter) { f.Host = text("*") }), []int{0, 1, 2, 4}},
		"operation": {with(func(f *Filter) { f.Operation = All }), []int{4}},
		"denied":    {with(func(f *Filter) { f.Permission = Deny }), []int{2}},
	} {
		var got []int
		for i := range all {
			if c.filter.Selects(&all[i]) {
				got = append(got, i)
			}
		}
		if err := c.filter.Validate(); err != nil || !slices.Equal(got, c.want) {
			t.Errorf("%s: selects %v, %v; want %v", name, got, err, c.want)
		}
	}
}

func TestValidate(t *testing.T) {
	for what, change := range map[string]func(*Rule){
		"type":       func(r *Rule) { r.Type = 1 },
		"later type": func(r *Rule) { r.Type = 99 },
		"pattern":    func(r *Rule) { r.Pattern = Match },
		"operation":  func(r *Rule) { r.Operation = kmsg.ACLOperationAny },
		"permission": func(r *Rule) { r.Permission = kmsg.ACLPermissionTypeAny },
		"name":       func(r *Rule) { r.Name = "" },
		"cluster":    func(r *Rule) { r.Type = Cluster },
		"principal":  func(r *Rule) { r.Principal.Name = "" },
		"host":       func(r *Rule) { r.Host = "example.com" },
		"long text":  func(r *Rule) { r.Name = strings.Repeat("x", maxText+1) },
	} {
		r := rule(t, "allow alice read topic t")
		if change(&r); r.Validate() == nil {
			t.Errorf("%s: %+v is valid", what, r)
		}
	}
}

// TestAgainstModel compares the image with Explain, which looks at each rule by itself, on
// random rules whose names, hosts and principals often meet.
func TestAgainstModel(t *testing.T) {
	seed := longtest.Seed(t)
	random := rand.New(rand.NewPCG(seed, 0))
	pick := func(of ...string) string { return of[random.IntN(len(of))] }
	name := func() string {
		var b strings.Builder
		for range 1 + random.IntN(4) {
			b.WriteString(pick("a", "b"))
		}
		return b.String()
	}
	operations := []Operation{All, Read, Write, Create, Delete, Alter, Describe, DescribeConfigs, AlterConfigs}
	all4 := append(names(4), "c")
	for range 200 {
		var all []Rule
		for range random.IntN(12) {
			r := Rule{
				Type: Topic, Pattern: PatternType(random.IntN(2)) + Literal, Name: name(), Principal: principal.User(pick("alice", "bob", "*")),
				Host: pick("*", "*", "10.0.0.1", "::1"), Operation: operations[random.IntN(len(operations))], Permission: Deny + Permission(min(1, random.IntN(4))),
			}
			if random.IntN(6) == 0 {
				r.Name, r.Pattern = Any, Literal
			}
			all = append(all, r)
		}
		p := Policy{AllowUncovered: random.IntN(2) == 0, SuperUsers: map[principal.Principal]bool{bob: random.IntN(5) == 0}}
		image := NewImage(slices.Values(all))
		for range 20 {
			who := Asker{principal.User(pick("alice", "bob", "carol")), from(pick("10.0.0.1", "10.0.0.2", "::1"))}
			on, somewhere := name(), false
			got := image.Allowed(&p, who, Topic, on)
			for _, op := range operations[1:] {
				if want := Explain(slices.Values(all), &p, who, op, Topic, on); got.Has(op) != want.Allowed {
					t.Fatalf("%s may %s topic %s: %v; the model says %+v with %+v and %v", who, OperationName(op), on, got.Has(op), want, p, all)
				}
			}
			// Each name that a rule can have, and a longer one that begins with it.
			for _, n := range all4 {
				somewhere = somewhere || Explain(slices.Values(all), &p, who, Write, Topic, n).Allowed ||
					Explain(slices.Values(all), &p, who, Write, Topic, n+"c").Allowed
			}
			if got := image.AllowedSomewhere(&p, who, Topic, Write); got != somewhere {
				t.Fatalf("%s may write some topic: %v; the model says %v with %+v and %v", who, got, somewhere, p, all)
			}
		}
	}
}

// names returns all names of a and b up to that length.
func names(length int) []string {
	all := []string{"a", "b"}
	for from := 0; len(all[len(all)-1]) < length; {
		to := len(all)
		for _, name := range all[from:to] {
			all = append(all, name+"a", name+"b")
		}
		from = to
	}
	return all
}

// BenchmarkAllowed looks up a topic among 10,000 rules.
func BenchmarkAllowed(b *testing.B) {
	for _, shape := range []string{"users", "topics", "prefixes", "nested"} {
		b.Run("rules="+shape, func(b *testing.B) {
			var all []Rule
			for n := range 10_000 {
				r := Rule{Type: Topic, Pattern: Literal, Name: fmt.Sprintf("topic-%d", n), Principal: alice, Host: Any, Operation: Write, Permission: Allow}
				switch shape {
				case "users":
					r.Name, r.Principal = "topic-5000", principal.User(fmt.Sprintf("user-%d", n))
				case "prefixes":
					r.Pattern = Prefixed
				case "nested":
					r.Pattern, r.Name = Prefixed, fmt.Sprintf("topic-%04d", n)[:1+n%10]
				}
				all = append(all, r)
			}
			image, policy, who := NewImage(slices.Values(all)), Policy{}, Asker{alice, from("127.0.0.1")}
			if shape == "users" {
				who.Principal = principal.User("user-77")
			}
			b.ReportAllocs()
			for b.Loop() {
				if !image.Allowed(&policy, who, Topic, "topic-5000").Has(Write) {
					b.Fatal("refused")
				}
			}
		})
	}
}

func BenchmarkNewImage(b *testing.B) {
	var all []Rule
	for n := range 10_000 {
		all = append(all, Rule{Type: Topic, Pattern: Literal + PatternType(n%2), Name: fmt.Sprintf("topic-%d", n), Principal: principal.User(fmt.Sprintf("user-%d", n%100)), Host: Any, Operation: Write, Permission: Allow})
	}
	for b.Loop() {
		NewImage(slices.Values(all))
	}
}

// TestLookupTakesNoMemory: produces and fetches look up each topic.
func TestLookupTakesNoMemory(t *testing.T) {
	image := NewImage(slices.Values(rules(t, "allow alice read topic t", "allow * write topic t*", "deny alice read topic t 10.0.0.1")))
	policy, who := Policy{AllowUncovered: true}, Asker{alice, from("127.0.0.1")}
	if n := testing.AllocsPerRun(100, func() { image.Allowed(&policy, who, Topic, "tea") }); n != 0 {
		t.Errorf("a lookup takes memory %v times", n)
	}
}
