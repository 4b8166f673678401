package principal

import "testing"

func TestParse(t *testing.T) {
	for _, c := range []struct {
		text string
		want Principal
	}{
		{"User:alice", User("alice")},
		{"User:ANONYMOUS", Anonymous},
		{"User:*", User("*")},
		{"User:CN=a:b,O=c", User("CN=a:b,O=c")},
		{"Group: x ", Principal{"Group", " x "}},
	} {
		got, err := Parse(c.text)
		if err != nil || got != c.want {
			t.Errorf("Parse(%q) = %v, %v; want %v", c.text, got, err, c.want)
		}
		if got.String() != c.text {
			t.Errorf("Parse(%q).String() = %q", c.text, got.String())
		}
	}
	for _, text := range []string{"", "alice", ":alice", "User:"} {
		if got, err := Parse(text); err == nil {
			t.Errorf("Parse(%q) = %v, want an error", text, got)
		}
	}
}
