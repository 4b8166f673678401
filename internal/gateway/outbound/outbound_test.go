package outbound

import (
	"context"
	"errors"
	"net"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"strings"
	"sync/atomic"
	"testing"
	"time"
)

var errNotDialled = errors.New("the test's dialer connects to nothing")

// recording returns a client that opens no socket. Every name has the address in resolved. dialled
// is where the client wanted to connect.
func recording(t *testing.T, list string, resolved, dialled *string) *Client {
	t.Helper()
	hosts, err := ParseHosts("hosts", strings.Fields(list))
	if err != nil {
		t.Fatal(err)
	}
	return &Client{
		Hosts: hosts,
		Resolve: func(context.Context, string, string) (all []netip.Addr, _ error) {
			for text := range strings.FieldsSeq(*resolved) {
				all = append(all, netip.MustParseAddr(text))
			}
			return all, nil
		},
		Dial: func(_ context.Context, _, address string) (net.Conn, error) {
			*dialled += address
			return nil, errNotDialled
		},
	}
}

func TestWhatIsDialled(t *testing.T) {
	const public = "203.0.113.7"
	for _, c := range []struct{ list, url, resolved, want string }{
		{"", "http://a.test/", public, ""},
		{"", "http://127.0.0.1/", "", ""},
		{"a.test", "https://A.test./x", public, public + ":443"},
		{"a.test", "http://b.test/", public, ""},
		{"a.test", "http://a.test@b.test/", public, ""},
		{"a.test", "http://" + public, "", ""},
		{"a.test", "ftp://a.test/", public, ""},
		{"a.test:8080", "http://a.test/", public, ""},
		{"a.test:8080", "http://a.test:8080/", public, public + ":8080"},
		{"*.a.test", "http://x.y.a.test/", public, public + ":80"},
		{"*.a.test", "http://xa.test/", public, ""},
		{"*", "http://" + public, "", public + ":80"},
		{"*", "http://a.test/", "10.0.0.1 " + public, public + ":80"},
		{"*", "http://2130706433/", "127.0.0.1", ""},
		{"localhost", "http://localhost/", "127.0.0.1", ""},
		{"localhost 127.0.0.1", "http://localhost/", "::1 127.0.0.1", "127.0.0.1:80"},
		{"127.0.0.1", "http://localhost/", "127.0.0.1", ""},
		{"127.0.0.1:81", "http://127.0.0.1:82/", "", ""},
		{"[::1]:81", "http://[::1]:81/", "", "[::1]:81"},
		{"a.test 10.1.0.0/16", "http://a.test/", "10.1.2.3", "10.1.2.3:80"},
		{"a.test 10.1.0.0/16", "http://a.test/", "10.2.2.3", ""},
	} {
		var dialled string
		if _, err := recording(t, c.list, &c.resolved, &dialled).Post(t.Context(), c.url, http.Header{}, nil, time.Minute); dialled != c.want || errors.Is(err, errNotDialled) != (c.want != "") {
			t.Errorf("%+v: dialled %q: %v", c, dialled, err)
		}
	}
}

func TestInnerAddressesMustBeListedByThemselves(t *testing.T) {
	for address := range strings.FieldsSeq(`127.0.0.2 0.0.0.0 10.9.9.9 172.31.0.1 192.168.0.1 169.254.7.7 100.64.0.1 224.0.0.1 255.255.255.255
		:: ::1 ::ffff:127.0.0.1 fd00::7 fe80::1 fe80::1%lo 64:ff9b::a00:1 2002:a00:1::`) {
		var dialled string
		c := recording(t, "* a.test 0.0.0.0/0 ::/0", &address, &dialled)
		for _, host := range []string{"a.test", net.JoinHostPort(strings.ReplaceAll(address, "%", "%25"), "80")} {
			if _, err := c.Post(t.Context(), "http://"+host, http.Header{}, nil, time.Minute); dialled != "" || !errors.Is(err, ErrNotAllowed) {
				t.Errorf("%s as %s: dialled %q: %v", address, host, dialled, err)
			}
		}
	}
}

func TestAzuresPlatformAddressIsAnInnerOne(t *testing.T) {
	const platform = "168.63.129.16"
	for list, want := range map[string]bool{"*": false, "a.test": false, "168.0.0.0/8": false, platform: true} {
		hosts, err := ParseHosts("hosts", []string{list})
		if err != nil {
			t.Fatal(err)
		}
		for _, address := range []string{platform, "::ffff:" + platform} {
			if got := hosts.allows(netip.MustParseAddr(address), 80, true); got != want {
				t.Errorf("%s allows %s: %v", list, address, got)
			}
		}
	}
}

func TestNameCountsWithItsAddressOfTheMoment(t *testing.T) {
	resolved, dialled := "203.0.113.7", ""
	c := recording(t, "a.test", &resolved, &dialled)
	_, before := c.Post(t.Context(), "http://a.test", http.Header{}, nil, time.Minute)
	resolved = "127.0.0.1"
	if _, after := c.Post(t.Context(), "http://a.test", http.Header{}, nil, time.Minute); !errors.Is(before, errNotDialled) || !errors.Is(after, ErrNotAllowed) {
		t.Errorf("before: %v; after: %v", before, after)
	}
}

func TestNoRedirectAndNoProxy(t *testing.T) {
	var calls atomic.Int32
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if user, password, _ := r.BasicAuth(); calls.Add(1) > 1 || r.RequestURI != "/first" || user+password != "up" {
			t.Errorf("request for %s by %q", r.RequestURI, user)
		}
		http.Redirect(w, r, "/second", http.StatusTemporaryRedirect)
	}))
	defer server.Close()
	t.Setenv("HTTP_PROXY", server.URL) // a proxy gets the whole URL as its RequestURI
	resolved := "203.0.113.7"
	c := recording(t, "*", &resolved, nil)
	c.Dial = func(context.Context, string, string) (net.Conn, error) {
		return net.Dial("tcp", server.Listener.Addr().String())
	}
	defer c.Close()
	if answer, err := c.Post(t.Context(), "http://u:p@a.test/first", http.Header{}, []byte("x"), time.Minute); answer.Status != http.StatusTemporaryRedirect || err != nil {
		t.Errorf("got %d, %v", answer.Status, err)
	}
}

func TestRetryAfterInSeconds(t *testing.T) {
	for text, want := range map[string]time.Duration{"2": 2 * time.Second, "1.5": 1500 * time.Millisecond, "1e999": time.Hour, "-1": 0, "NaN": 0, "soon": 0} {
		if got := (Answer{Header: http.Header{"Retry-After": {text}}}).RetryAfter(time.Now()); got != want {
			t.Errorf("%s: %v; want %v", text, got, want)
		}
	}
}

func TestBadLists(t *testing.T) {
	for _, text := range []string{"", "http://a.test", "a.test/x", "a.test:0", "a.*.test", "10.0.0.0/33", "a.test:http"} {
		if _, err := ParseHosts("hosts", []string{text}); err == nil {
			t.Errorf("%q is accepted", text)
		}
	}
}
