package table

import (
	"strings"
	"testing"
)

func write(t *testing.T, table *Table) string {
	t.Helper()
	var out strings.Builder
	if err := table.Write(&out); err != nil {
		t.Fatal(err)
	}
	return out.String()
}

func TestTableThatFits(t *testing.T) {
	table := New(Left("TOPIC"), Right("LAG"), Left("RACK"), Left("MEMBER"), Left("NOTE"))
	table.Row("orders", 12, "-", "fanfold-JlbuArnjPhziYLwRMwnXyg", "nothing committed")
	table.Row("clicks", 1234567, "-", "-", "")
	for _, c := range []struct {
		fit  int
		want string
	}{
		{72, `
TOPIC       LAG  RACK  MEMBER                          NOTE
orders       12  -     fanfold-JlbuArnjPhziYLwRMwnXyg  nothing committed
clicks  1234567  -     -
`},
		{70, `
TOPIC       LAG  MEMBER                          NOTE
orders       12  fanfold-JlbuArnjPhziYLwRMwnXyg  nothing committed
clicks  1234567  -
`},
		{50, `
TOPIC       LAG  MEMBER           NOTE
orders       12  fanfold-         nothing
                 JlbuArnjPhziYLw  committed
                 RMwnXyg
clicks  1234567  -
`},
		{36, `
TOPIC       LAG
    MEMBER
    NOTE
orders       12
    fanfold-JlbuArnjPhziYLwRMwnXyg
    nothing committed
clicks  1234567
    -
`},
	} {
		table.Fit = c.fit
		if got := "\n" + write(t, table); got != c.want {
			t.Errorf("%d: got%swant%s", c.fit, got, c.want)
		}
	}
}

func FuzzWrap(f *testing.F) {
	f.Add("a b, c", 2)
	f.Add("日本e\u0301 x", 3)
	f.Fuzz(func(t *testing.T, text string, width int) {
		lines := Wrap(text, width)
		if strings.ReplaceAll(strings.Join(lines, ""), " ", "") != strings.ReplaceAll(text, " ", "") {
			t.Errorf("%q in %d became %q", text, width, lines)
		}
		for _, line := range lines {
			if width > 1 && Width(line) > width {
				t.Errorf("%q in %d became %q", text, width, lines)
			}
		}
	})
}
