package jobs

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"unicode/utf8"

	"github.com/twmb/franz-go/pkg/kgo"
)

// matching counts the errors that a group's search finds.
func matching(t *testing.T, g ErrorGroup, texts ...string) (found int64) {
	t.Helper()
	filter, err := ParseFilter(g.Search)
	if err != nil {
		t.Fatal(err)
	}
	for _, text := range texts {
		if filter.Match(t.Context(), &kgo.Record{}, text) {
			found++
		}
	}
	return found
}

func TestOutageDoesNotHideASecondFault(t *testing.T) {
	var texts []string
	for i := range 1000 {
		texts = append(texts, fmt.Sprintf("HTTPError: GET /orders/%d returned 503", i))
	}
	for i := range 20 {
		texts = append(texts, fmt.Sprintf("HTTPError: GET /orders/%d returned 404", i))
	}
	for i := range 10 {
		texts = append(texts, fmt.Sprintf("order %d timed out", i), fmt.Sprintf("card declined: customer %d", i))
	}
	texts = append(texts, "exit status 1", "exit status 1", "exit status 1", "exit status 12", "exit status 12", `KeyError: "a b"`)
	var groups ErrorGroups
	for _, text := range texts {
		groups.Add(text, 1)
	}
	var got []string
	for _, g := range groups.Largest(10) {
		got = append(got, fmt.Sprint(g.Jobs, " ", g.Text))
		if found := matching(t, g, texts...); found != g.Jobs {
			t.Errorf("%s finds %d of %d jobs", g.Search, found, g.Jobs)
		}
	}
	want := []string{"1000 HTTPError: GET * returned 503", "20 HTTPError: GET * returned 404",
		"10 card declined: customer *", "10 order * timed out", "3 exit status 1", "2 exit status 12", `1 KeyError: "a b"`}
	if !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestManyWordingsDoNotFillTheList(t *testing.T) {
	var groups ErrorGroups
	for words := range 30 {
		groups.Add("OperationalError: no connection\n"+strings.Repeat("parameter ", words), 10)
		groups.Add("SMTPError: cannot send"+strings.Repeat(" subject", words), 10)
	}
	groups.Add("KeyError: 'currency'", 1)
	if got := groups.Largest(5); got[0].Jobs != 300 || got[4].Text != "KeyError: 'currency'" {
		t.Errorf("got %+v", got)
	}
}

func FuzzErrorGroupFindsItsError(f *testing.F) {
	for _, seed := range []string{"a/ b", `C:\dir\`, "x = y", "line\r\n\tnext ", strings.Repeat("é.", 400), strings.Repeat("/ ", 400)} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, text string) {
		var groups ErrorGroups
		groups.Add(text, 1)
		if g := groups.Largest(1)[0]; matching(t, g, text) != 1 && utf8.ValidString(text) {
			t.Errorf("%q does not find %q", g.Search, text)
		}
	})
}
