//go:build ci || processes

package main

import (
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"github.com/spf13/cobra"

	"github.com/fanfold/fanfold/internal/files/profile"
)

func TestConnectionFlagsAreShownOnce(t *testing.T) {
	t.Parallel()
	page := succeed(t, "", "help", "connection")
	for _, name := range clientFlagNames {
		want(t, page, "--"+name+" ")
	}
	var check func(*cobra.Command)
	check = func(cmd *cobra.Command) {
		out := succeed(t, "", append(strings.Fields(cmd.CommandPath())[1:], "--help")...)
		if strings.Contains(out, "--tls-key FILE") {
			t.Errorf("%s repeats the connection flags", cmd.CommandPath())
		}
		if isClientVerb(cmd) || !cmd.HasParent() {
			want(t, out, "fanfold help connection")
		}
		for _, sub := range cmd.Commands() {
			check(sub)
		}
	}
	check(newRoot(newApp(strings.NewReader(""), io.Discard, io.Discard)))
}

func TestHTTPPortAsBroker(t *testing.T) {
	t.Parallel()
	web := httptest.NewServer(http.NotFoundHandler())
	defer web.Close()
	address := web.Listener.Addr().String()
	fail(t, exitFailed, address+" is an HTTP port", "", "topic", "list", "-b", address)
	fail(t, exitFailed, address+" is an HTTP port", "", "topic", "list", "-b", address, "--tls-ca", "system")
	fail(t, exitUsage, "must be HOST:PORT, not a URL", "", "topic", "list", "-b", web.URL)
}

func TestPortThatIsNoBroker(t *testing.T) {
	t.Parallel()
	for response, text := range map[string]string{
		"HTTP/1.1 400 Bad Request\r\n\r\n": "is an HTTP port",
		"AMQP\x00\x00\x09\x01":             "is an AMQP port",
		"220 ready\r\n":                    "does not respond like a Kafka broker",
	} {
		listener, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		var serving sync.WaitGroup
		serving.Go(func() {
			for {
				conn, err := listener.Accept()
				if err != nil {
					return
				}
				serving.Go(func() {
					defer conn.Close()
					_, _ = io.WriteString(conn, response)
					_, _ = io.Copy(io.Discard, conn)
				})
			}
		})
		fail(t, exitFailed, text, "", "topic", "list", "-b", listener.Addr().String())
		listener.Close()
		serving.Wait()
	}
}

func TestUTF16PasswordIsTheSameEverywhere(t *testing.T) {
	t.Parallel()
	const content = "\xff\xfep\x00w\x00\r\x00\n\x00"
	file := filepath.Join(t.TempDir(), "password")
	if err := os.WriteFile(file, []byte(content), 0o600); err != nil {
		t.Fatal(err)
	}
	a := newTestApp(t, strings.NewReader(content), io.Discard, io.Discard)
	a.securityFlags.passwordFile = file
	for name, read := range map[string]func() (string, error){
		"--password-file":       func() (string, error) { return a.password("ada") },
		"--admin-password-file": (&secureFlags{passwordFile: file}).password,
		"apply":                 func() (string, error) { return secretsIn("")(file, "") },
		"user create":           func() (string, error) { return a.newPassword(t.Context(), "ada") },
	} {
		if got, err := read(); got != "pw" || err != nil {
			t.Errorf("%s: %q, %v", name, got, err)
		}
	}
}

func TestWindows1252PasswordIsOnlyForLogins(t *testing.T) {
	t.Parallel()
	const content = "p\xe4sswort"
	file := filepath.Join(t.TempDir(), "password")
	if err := os.WriteFile(file, []byte(content), 0o600); err != nil {
		t.Fatal(err)
	}
	piped := func() *app { return newTestApp(t, strings.NewReader(content), io.Discard, io.Discard) }
	for name, read := range map[string]func() (string, error){
		"--admin-password-file": (&secureFlags{passwordFile: file}).password,
		"apply":                 func() (string, error) { return secretsIn("")(file, "") },
		"user create":           func() (string, error) { return piped().newPassword(t.Context(), "ada") },
		"--save-password":       func() (string, error) { return piped().passwordToSave(t.Context(), &profile.Profile{User: "ada"}) },
	} {
		if _, err := read(); err == nil || !strings.Contains(err.Error(), "not UTF-8") {
			t.Errorf("%s: %v", name, err)
		}
	}
	if got, err := readPassword(file); got != content || err != nil {
		t.Errorf("--password-file: %q, %v", got, err)
	}
}

func TestHintsForOtherSpellings(t *testing.T) {
	t.Parallel()
	for command, hint := range map[string]string{
		"queue create q --max-attempts 3":   "--max-deliveries",
		"queue list --bootstrap-server a:1": "--brokers",
		"connection":                        "fanfold help connection",
	} {
		fail(t, exitUsage, "did you mean: "+hint, "", strings.Fields(command)...)
	}
}
