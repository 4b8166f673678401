package queuewire

import "testing"

func TestArgsCanBePasted(t *testing.T) {
	for group, want := range map[string]string{
		"billing.v2":      `billing.v2`,
		"a b; echo $HOME": `'a b; echo $HOME'`,
		"it's":            `$'it\'s'`,
		"a\nb\\":          `$'a\nb\\'`,
	} {
		if got := (Queue{Topic: "q", Group: group}).Args(); got != "q --group "+want {
			t.Errorf("%q gives %s", group, got)
		}
	}
}
