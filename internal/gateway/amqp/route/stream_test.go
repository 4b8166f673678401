package route

import "testing"

func FuzzParseAge(f *testing.F) {
	for _, text := range []string{"", "s", "7D", "-1h", "1.5h", "9223372036854775807Y"} {
		f.Add(text)
	}
	f.Fuzz(func(t *testing.T, text string) {
		if millis, ok := ParseAge(text); ok && (millis <= 0 || millis%1000 != 0) {
			t.Errorf("%q is %d ms", text, millis)
		}
	})
}
