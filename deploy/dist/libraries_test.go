package main

import "testing"

func TestPythonVersion(t *testing.T) {
	for version, want := range map[string]string{
		"1.2.3":                             "1.2.3",
		"1.2.3-rc.1":                        "1.2.3rc1",
		"1.2.3-beta2+dirty":                 "1.2.3b2+dirty",
		"0.0.0-devel":                       "0.0.0.dev0+devel",
		"1.2.4-0.20260102030405-abc1+dirty": "1.2.4.dev0+0.20260102030405.abc1.dirty",
	} {
		if got := pythonVersion(version); got != want {
			t.Errorf("%s becomes %s; want %s", version, got, want)
		}
	}
}
