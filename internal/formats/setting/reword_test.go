package setting

import "testing"

func TestReword(t *testing.T) {
	field := func(s Setting) string { return s.Field }
	for text, want := range map[string]string{
		"set its config fanfold.expiry.headers to true":                        "set its ttl_headers to true",
		"set its config fanfold.dedup.window.ms; also, more":                   "set its dedup_window; also, more",
		"an AMQP policy sets fanfold.expiry.ttl.ms to 90000; more":             "an AMQP policy sets ttl to 1m30s; more",
		"fanfold.delivery.order=key, fanfold.retry.backoff.ms=0":               "order_by_key=true, backoff=0s",
		"fanfold.length.max.bytes=1048576, fanfold.length.max.bytes=10":        "max_length=1MiB, max_length=10B",
		"fanfold.length.max.jobs=-1, fanfold.limit.rate=100/1m":                "max_length=none, rate=100/1m",
		"raise its limit with --max-length of: fanfold queue create; or wait":  "raise its limit with max_length; or wait",
		"change --backoff or --max-backoff":                                    "change backoff or max_backoff",
		"set its config fanfold.delivery.delays to true":                       "",
		"see group.share.delivery.count.limit and my-fanfold.limit.rate":       "",
		"run: fanfold queue rewind q --to beginning":                           "",
		"Invalid value x for configuration share.isolation.level: it is wrong": "",
	} {
		if want == "" {
			want = text
		}
		if got := Reword(text, field); got != want {
			t.Errorf("%q becomes %q; want %q", text, got, want)
		}
	}
}

func TestRewordKnowsEverySetting(t *testing.T) {
	for _, s := range All {
		name := func(other Setting) string {
			if other.Config == s.Config {
				return "Option"
			}
			return ""
		}
		if got := Reword("see the config "+s.Config+".", name); got != "see the Option." {
			t.Errorf("%s becomes %q", s.Config, got)
		}
		if got := Reword("see --"+s.Flag, name); s.Flag != "" && got != "see Option" {
			t.Errorf("--%s becomes %q", s.Flag, got)
		}
	}
}
