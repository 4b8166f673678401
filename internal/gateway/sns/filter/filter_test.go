package filter

import (
	"fmt"
	"strings"
	"testing"
)

// bodies has for each policy the bodies that match, and the ones that do not.
var bodies = []struct{ policy, yes, no string }{
	{`{}`, `{} text`, ``},
	{`{"a":["x",5,true,null]}`, `{"a":"x"} {"a":5.0} {"a":true} {"a":null} {"a":["y",["x"]]}`, `{"a":"X"} {"a":"5"} {"a":"true"} {} text ["x"] {"a":{"b":"x"}}`},
	{`{"a":["x"],"b":["y"]}`, `{"a":"x","b":"y","c":1}`, `{"a":"x"} {"b":"y"}`},
	{`{"a":[{"prefix":"ba"}]}`, `{"a":"ba"} {"a":"ball"}`, `{"a":"aba"} {"a":1} {}`},
	{`{"a":[{"suffix":".png"}]}`, `{"a":"x.png"}`, `{"a":"x.png.gz"}`},
	{`{"a":[{"equals-ignore-case":"tür"}]}`, `{"a":"TÜR"}`, `{"a":"türe"}`},
	{`{"a":[{"wildcard":"a*b*ba"}]}`, `{"a":"abba"} {"a":"a-b-b-ba"}`, `{"a":"aba"} {"a":"babba"}`},
	{`{"a":[{"wildcard":"a\\*"}]}`, `{"a":"a*"}`, `{"a":"ab"}`},
	{`{"a":[{"anything-but":["x",1]}]}`, `{"a":"y"} {"a":2} {"a":["x","y"]} {"a":null}`, `{"a":"x"} {"a":1} {"a":["x"]} {} {"a":[]}`},
	{`{"a":[{"anything-but":"x"}]}`, `{"a":"y"}`, `{"a":"x"}`},
	{`{"a":[{"anything-but":{"prefix":"x"}}]}`, `{"a":"yx"}`, `{"a":"xy"} {}`},
	{`{"a":[{"anything-but":{"suffix":["x","y"]}}]}`, `{"a":"xz"}`, `{"a":"zx"} {"a":"y"}`},
	{`{"a":[{"numeric":["=",301.5]}]}`, `{"a":3.015e2}`, `{"a":301} {"a":"301.5"}`},
	{`{"a":[{"numeric":[">",0,"<=",150]}]}`, `{"a":0.00001} {"a":150}`, `{"a":0} {"a":150.1}`},
	{`{"a":[{"numeric":["<",0]},{"numeric":[">=",9]}]}`, `{"a":-1} {"a":9}`, `{"a":0} {"a":8}`},
	{`{"a":[{"exists":true}]}`, `{"a":1} {"a":null}`, `{"b":1} {"a":{"b":1}} {"a":[]}`},
	{`{"a":{"b":[{"exists":false}]}}`, `{} {"a":1} {"a":{"c":1}}`, `{"a":{"b":1}} text`},
	{`{"a":[{"cidr":"10.0.0.0/24"},{"cidr":"2001:db8::/32"}]}`, `{"a":"10.0.0.255"} {"a":"2001:db8::1"}`, `{"a":"10.0.1.0"} {"a":"x"}`},
	{`{"a":["x"],"$or":[{"b":[1]},{"c":[2],"$or":[{"d":[3]},{"e":[4]}]}]}`, `{"a":"x","b":1} {"a":"x","c":2,"e":4}`, `{"b":1} {"a":"x","c":2}`},
	{`{"$or":[{"prefix":"a"},{"prefix":"b"}]}`, `{"$or":"b"}`, `{"prefix":"a"}`},
	{`{"a":{"b":[1],"c":[2]}}`, `{"a":[{"b":0},{"b":1,"c":2}]} {"a.b":1,"a":{"c":2}}`, `{"a":[{"b":1},{"c":2}]}`},
	{`{"a.b":[1]}`, `{"a":{"b":1}} {"a.b":1} {"a":2,"a.b":1}`, `{"a":1}`},
}

func TestBodies(t *testing.T) {
	for _, c := range bodies {
		p, err := Parse(c.policy, true)
		if err != nil {
			t.Fatalf("%s: %v", c.policy, err)
		}
		for want, list := range map[bool]string{true: c.yes, false: c.no} {
			for body := range strings.FieldsSeq(list) {
				if p.Matches(&Message{Body: body}) != want {
					t.Errorf("%s on %s: want %v", c.policy, body, want)
				}
			}
		}
	}
}

func TestAttributes(t *testing.T) {
	m := &Message{Body: `{"none":1}`}
	m.AddAttribute("a.b", "String", "5")
	m.AddAttribute("n", "Number.int", "5")
	m.AddAttribute("list", "String.Array", `["x",7,null]`)
	m.AddAttribute("bytes", "Binary", "x")
	for policy, want := range map[string]bool{
		`{"a.b":["5"]}`: true, `{"a.b":[5]}`: false, `{"n":[5]}`: true, `{"n":["5"]}`: false, `{"none":[1]}`: false,
		`{"list":["x"]}`: true, `{"list":[{"numeric":[">",6]}]}`: true, `{"list":["y"]}`: false,
		`{"bytes":["x"]}`: false, `{"none":[{"exists":false}]}`: true,
	} {
		if p, err := Parse(policy, false); err != nil || p.Matches(m) != want || p.Matches(&Message{}) {
			t.Errorf("%s: want %v, and no match without attributes; %v", policy, want, err)
		}
	}
}

func TestRefusals(t *testing.T) {
	values := func(n int) string { return "[" + strings.Repeat("1,", n-1) + "1]" }
	for policy, want := range map[string]string{
		`[]`: "JSON", `null`: "JSON", `{"a":`: "JSON", `{"a":"x"}`: "object or an array", `{"a":[]}`: "Empty arrays", `{"a":{}}`: "Empty objects",
		`{"a":[[1]]}`: "Match value", `{"a":[{"x":1}]}`: "Unrecognized match type x", `{"a":[{"prefix":"a","suffix":"b"}]}`: "Only one key",
		`{"a":[{"prefix":1}]}`: "must be a string", `{"a":[{"exists":"no"}]}`: "true or false", `{"a":[{"cidr":"10.0.0.1"}]}`: "Malformed CIDR",
		`{"a":[{"anything-but":[true]}]}`: "anything-but", `{"a":[{"anything-but":{"cidr":"::/0"}}]}`: "Unsupported", `{"a":[{"wildcard":"a**"}]}`: "Consecutive",
		`{"a":[{"numeric":[">"]}]}`: "must be numeric", `{"a":[{"numeric":["!",1]}]}`: "operator", `{"a":[{"numeric":[">",2,"<",2]}]}`: "Bottom",
		`{"a":[{"numeric":["<",1,"<",2]}]}`: "Too many", `{"a":[{"numeric":[">",1,">",2]}]}`: "Bad numeric",
		`{"a":[1],"b":[1],"c":[1],"d":[1],"e":[1]}`: "", `{"a":[1],"b":[1],"c":[1],"d":[1],"e":[1],"f":[1]}`: "5 keys",
		fmt.Sprintf(`{"a":%s,"b":%s}`, values(10), values(15)):             "",
		fmt.Sprintf(`{"a":%s}`, values(151)):                               "too complex",
		fmt.Sprintf(`{"a":{"b":%s}}`, values(76)):                          "too complex",
		fmt.Sprintf(`{"$or":[{"a":%s},{"b":%s}]}`, values(75), values(76)): "too complex",
		strings.Repeat(`{"a":`, 9000) + "[1]" + strings.Repeat("}", 9000):  "too complex",
		`{"a":["` + strings.Repeat("x", MaxBytes) + `"]}`:                  "larger",
	} {
		if _, err := Parse(policy, true); (err == nil) != (want == "") || err != nil && !strings.Contains(err.Error(), want) {
			t.Errorf("%.80s: got %v, want %q", policy, err, want)
		}
	}
	if _, err := Parse(`{"a":{"b":[1]}}`, false); err == nil {
		t.Error("attributes are not nested")
	}
}

func FuzzPolicy(f *testing.F) {
	for _, c := range bodies {
		f.Add(c.policy, strings.Fields(c.yes)[0], true)
	}
	f.Fuzz(func(t *testing.T, policy, body string, onBody bool) {
		p, err := Parse(policy, onBody)
		if err != nil {
			return
		}
		var first, second Message
		for _, m := range []*Message{&first, &second} {
			m.Body = body
			m.AddAttribute("a", "String.Array", body)
		}
		if p.Matches(&first) != p.Matches(&second) {
			t.Error("the result depends on chance")
		}
	})
}
