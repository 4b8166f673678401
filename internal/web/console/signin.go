package console

import (
	"fmt"
	"net"
	"net/http"
	"net/netip"
	"strings"

	"github.com/fanfold/fanfold/internal/admin/inprocess"
	"github.com/fanfold/fanfold/internal/auth/principal"
	"github.com/fanfold/fanfold/internal/gateway"
	"github.com/fanfold/fanfold/internal/queue/queueapi"
	"github.com/fanfold/fanfold/internal/web/console/session"
)

// listenerName is the console's name in the audit log, and the client id of its users for quotas.
const listenerName = "CONSOLE"

// maxSignInBody has room for a token.
const maxSignInBody = 16 << 10

func unauthenticated(text string) error {
	return &queueapi.Error{Kind: queueapi.Unauthenticated, Text: text}
}

// stranger returns the caller before a login.
func (r *request) stranger() queueapi.Caller {
	address, _ := netip.ParseAddrPort(r.http.RemoteAddr) // no ACL for an address fits an invalid one
	return queueapi.Caller{Principal: principal.Anonymous, Address: address, Listener: listenerName}
}

// login finds out who calls. A login that fails never falls back to the anonymous user.
func (r *request) login() error {
	if cookie, err := r.http.Cookie(r.cookieName()); err == nil {
		return r.resume(cookie.Value)
	}
	if r.http.Header.Get("Authorization") != "" || gateway.HasCertificate(r.http) {
		return r.admit(gateway.Login(r.http, r.queues, r.stranger()))
	}
	if why := r.whyNotAnonymous(); why != "" {
		return unauthenticated(why)
	}
	r.caller = r.stranger()
	return nil
}

// whyNotAnonymous returns why the request needs a login, or "".
func (r *request) whyNotAnonymous() string {
	switch anonymous := r.console.cfg.Anonymous; {
	case anonymous == gateway.Nobody:
		return "this console requires authentication; to open it to everybody who can reach it, start the broker with console.anonymous=true"
	case gateway.MayBeRebound(r.http, anonymous) && !r.console.isOwnHost(r.http.Host):
		return fmt.Sprintf("for anonymous access, open this node as localhost or by its IP address, or add %s to console.hosts", r.http.Host)
	}
	return ""
}

// resume checks the login of a session again.
func (r *request) resume(key string) error {
	if login, ok := r.console.sessions.Find(r.ctx, key); ok {
		caller, err := r.check(login)
		if err == nil {
			r.caller, r.signedIn = caller, true
			return nil
		}
		if inprocess.ErrorOf(err, queueapi.Unauthenticated).Kind == queueapi.Throttled {
			return err // somebody else's guesses end no session
		}
		_ = r.console.sessions.End(r.ctx, key) // its login fails anyway
	}
	r.setCookie("")
	return unauthenticated("the session has ended; sign in again")
}

func (r *request) check(login session.Login) (queueapi.Caller, error) {
	if login.User == "" {
		return r.queues.LoginToken(r.stranger(), login.Secret)
	}
	return r.queues.LoginPassword(r.ctx, r.stranger(), login.User, login.Secret)
}

// admit sets the caller after a login, unless that has failed.
func (r *request) admit(caller queueapi.Caller, err error) error {
	if err == nil {
		r.caller = caller
	}
	return err
}

// cookieName has the port, because a browser sends a cookie to all ports of a host.
func (r *request) cookieName() string {
	_, port, _ := net.SplitHostPort(r.http.Host) // there may be none
	return "fanfold-session" + port
}

// setCookie gives the browser the key of its session. An empty key removes the cookie.
func (r *request) setCookie(key string) {
	cookie := &http.Cookie{ //nolint:gosec // Secure needs HTTPS
		Name: r.cookieName(), Value: key, Path: r.url("/"), HttpOnly: true, SameSite: http.SameSiteLaxMode,
		Secure: r.http.TLS != nil || strings.HasPrefix(r.http.Header.Get("Origin"), "https:"),
	}
	if r.console.cfg.Prefix != "" {
		cookie.Path = r.console.cfg.Prefix // also for the address without a slash at its end
	}
	if key == "" {
		cookie.MaxAge = -1
	}
	http.SetCookie(r.w, cookie)
}

// signInForm is the page for signing in.
type signInForm struct {
	Passwords, Tokens bool
	User, Next, Error string
	Closed            string // why there is no way in
	Anonymous         bool   // one can go on without a login
	Unencrypted       bool
}

func (r *request) signInPage() error {
	if err := r.readForm(maxSignInBody); err != nil {
		return err
	}
	return r.showSignIn(http.StatusOK, "")
}

func (r *request) showSignIn(status int, problem string) error {
	why := r.whyNotAnonymous()
	form := signInForm{User: r.get("user"), Next: r.next(), Error: problem, Anonymous: why == ""}
	form.Passwords, form.Tokens = r.queues.Logins()
	if !form.Passwords && !form.Tokens {
		form.Closed = sentence(why)
	}
	form.Unencrypted = r.http.TLS == nil && !r.stranger().Address.Addr().IsLoopback() && r.http.Header.Get("X-Forwarded-Proto") != "https"
	return r.page(page{Template: "signin", Title: "Sign in", status: status}, form)
}

// next returns the page to show after signing in. It is one of the console's, whatever the link has asked for.
func (r *request) next() string {
	next := r.get("next")
	path, _, _ := strings.Cut(next, "?")
	rest, ok := strings.CutPrefix(path, r.url("/"))
	if !ok || strings.HasPrefix(rest, "/") || strings.Trim(rest, "abcdefghijklmnopqrstuvwxyz-/") != "" {
		return r.url("/")
	}
	return next
}

func (r *request) signIn() error {
	if err := r.readForm(maxSignInBody); err != nil {
		return err
	}
	login := session.Login{User: strings.TrimSpace(r.http.PostForm.Get("user")), Secret: r.http.PostForm.Get("password")}
	if login.User == "" {
		login.Secret = strings.TrimSpace(r.http.PostForm.Get("token"))
	}
	if err := r.admit(r.check(login)); err != nil {
		return r.showSignIn(failures[inprocess.ErrorOf(err, queueapi.Unauthenticated).Kind].status, errorText(err))
	}
	_ = r.endSession() // the browser forgets its key
	r.setCookie(r.console.sessions.Begin(r.ctx, r.caller, login))
	http.Redirect(r.w, r.http, r.next(), http.StatusSeeOther)
	return nil
}

func (r *request) endSession() error {
	if cookie, err := r.http.Cookie(r.cookieName()); err == nil {
		return r.console.sessions.End(r.ctx, cookie.Value)
	}
	return nil
}

func (r *request) signOut() error {
	r.setCookie("")
	if err := r.endSession(); err != nil {
		return &queueapi.Error{Kind: queueapi.Unavailable, Text: "this browser is signed out, but a copy of its cookie would work until the session expires: " + err.Error()}
	}
	http.Redirect(r.w, r.http, r.url("/signin"), http.StatusSeeOther)
	return nil
}
