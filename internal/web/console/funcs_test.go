package console

import "testing"

func TestMarkCommands(t *testing.T) {
	for text, want := range map[string]string{
		"it failed (503; <b>).":                             "it failed (503; &lt;b&gt;).",
		"Run: fanfold queue resume a.b.":                    "Run: <code>fanfold queue resume a.b</code>.",
		"run: fanfold queue create q; then: fanfold health": "run: <code>fanfold queue create q</code>; then: <code>fanfold health</code>",
		"run: fanfold queue resume q --group '<x>'":         "run: <code>fanfold queue resume q --group &#39;&lt;x&gt;&#39;</code>",
	} {
		if got := string(markCommands(text)); got != want {
			t.Errorf("got %s, want %s", got, want)
		}
	}
}
