package aws

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"sync"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/fanfold/fanfold/internal/gateway"
	"github.com/fanfold/fanfold/internal/queue/queueapi"
	"github.com/fanfold/fanfold/internal/text/units"
)

// Service is SQS, SNS or STS.
type Service struct {
	Name      string // in metrics
	Namespace string // of its XML
	Actions   map[string]Action
	// Errors has the kinds for the errors of package queueapi. Those that it lacks are [ServiceUnavailable].
	Errors map[queueapi.Kind]*Kind
	// Close, if it is not nil, ends the service's own goroutines, after the last request.
	Close func(context.Context)
}

// Action is an operation of a service.
type Action struct {
	Serve    func(*Request) error
	NoResult bool // its XML has no element for the result
	Unsigned bool // it is also called without a login: see Request.NoLogin
}

// Config is what a port serves.
type Config struct {
	Queues    *queueapi.Service
	SQS, SNS  *Service // a nil SNS knows no action
	PublicURL string   // empty: each request says it, see Request.BaseURL
	Hosts     []string // further names by which callers without a login may address the port
	Home      HomeRegion
	Verify    Verify // nil: credentials are not looked at
	// Files, if it is not nil, gets each GET first, without a login. It reports whether it has answered.
	Files func(http.ResponseWriter, *http.Request) bool
}

// Server serves the port of SQS and SNS.
type Server struct {
	gateway.HTTPServer

	cfg        Config
	anonymous  gateway.Anonymous
	outage     func() error
	address    string // for requests without Host
	publicHost string
	requests   sync.Pool // of *Request
	answers    *prometheus.CounterVec

	open  context.Context // long polls end with it
	close context.CancelFunc
}

const (
	// maxBody leaves room for a message of 1 MiB in which each byte is escaped as \u00XX.
	maxBody = 7 << 20
	// maxKept is the largest buffer that is used again.
	maxKept = 64 << 10

	targetPrefix = "AmazonSQS."
)

// Serve begins to answer on a port, and returns.
func Serve(port gateway.Port, cfg Config) *Server {
	cfg.PublicURL, cfg.SNS = strings.TrimRight(cfg.PublicURL, "/"), cmp.Or(cfg.SNS, &Service{Name: "sns"})
	s := &Server{cfg: cfg, anonymous: port.Anonymous, outage: port.Outage, address: port.Listener.Addr().String()}
	s.open, s.close = context.WithCancel(context.Background())
	if public, err := url.Parse(cfg.PublicURL); err == nil {
		s.publicHost = public.Host
	}
	s.requests.New = func() any { return &Request{server: s} }
	s.answers = prometheus.NewCounterVec(prometheus.CounterOpts{
		Name: "fanfold_aws_requests_total", Help: "Requests of SQS and SNS, by the code of their error, or OK.",
	}, []string{"service", "action", "code"})
	port.Registerer.MustRegister(s.answers, gateway.RefusalsMetric("SQS", s.Refusals), prometheus.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "fanfold_aws_connections", Help: "Open connections of the port for SQS and SNS.",
	}, func() float64 { return float64(s.Connections()) }))
	ln := port.Listener
	if s.Encrypted = port.TLS != nil; s.Encrypted {
		ln = tls.NewListener(ln, &tls.Config{GetConfigForClient: func(*tls.ClientHelloInfo) (*tls.Config, error) { return port.TLS(), nil }})
	}
	s.Handler, s.Logger, s.Room = s, port.Logger, port.Room
	s.Socket = port.Listener
	s.Serve(ln)
	return s
}

// Close ends the long polls, lets the other requests finish until ctx ends, and closes the services.
func (s *Server) Close(ctx context.Context) error {
	s.close()
	err := s.HTTPServer.Close(ctx)
	for _, service := range []*Service{s.cfg.SNS, s.cfg.SQS} {
		if service.Close != nil {
			service.Close(ctx)
		}
	}
	return err
}

func (s *Server) ServeHTTP(w http.ResponseWriter, from *http.Request) {
	crossOrigin := gateway.CrossOrigin(from)
	if !crossOrigin && s.serveHealth(w, from) {
		return
	}
	if from.Method == http.MethodGet && !crossOrigin && s.cfg.Files != nil && s.cfg.Files(w, from) {
		return
	}
	r := s.requests.Get().(*Request)
	defer s.release(r)
	target := from.Header.Get("X-Amz-Target")
	r.HTTP, r.JSON, r.id = from, target != "", NewID()
	r.tree.reset(r.JSON)
	r.Params = Params{t: &r.tree}
	var err error
	if crossOrigin {
		err = AccessDenied.Errorf("Pages of other origins may not call this port. Call it from a server.")
	} else {
		err = s.read(w, r)
	}
	service := s.cfg.SQS
	if r.JSON {
		r.Action = strings.TrimPrefix(target, targetPrefix)
	} else {
		r.Action = r.Text("Action")
		service = s.serviceOf(r)
	}
	action, known := service.Actions[r.Action]
	if !action.Unsigned {
		err = cmp.Or(r.NoLogin, err)
	}
	switch outage := s.outage(); {
	case outage != nil:
		w.Header().Set("Connection", "close") // so that a load balancer chooses a node again
		err = ServiceUnavailable.Errorf("This node is out of service, because %v. Try again at another node.", outage)
	case err != nil:
	case r.Action == "":
		r.send(w, http.StatusNotFound, []byte("<UnknownOperationException/>\n"))
		return
	case !known:
		err = InvalidAction.Errorf("The action %.100s is not valid for this endpoint.", r.Action)
	default:
		err = r.run(service, &action)
	}
	status, code, label := http.StatusOK, "OK", r.Action
	if err != nil {
		e := service.ErrorOf(err)
		status, code = e.Status, e.Code
		r.writeError(w.Header(), service, e)
	}
	if !known {
		label = "unknown"
	}
	s.answers.WithLabelValues(service.Name, label, code).Inc()
	r.send(w, status, r.Out.b)
}

// read reads the body, finds out who calls, and parses the parameters. It leaves an error of the login
// in r.NoLogin, because some actions need none.
func (s *Server) read(w http.ResponseWriter, r *Request) error {
	from, most := r.HTTP, int64(maxBody)
	notAnonymous := s.refuseAnonymous(from)
	r.body.Unproven = notAnonymous != nil && !hasCertificate(from)
	if r.body.Unproven {
		// A signature covers the body. Without a user's key, the login fails whatever that is.
		if !s.cfg.Queues.HasAccessKey(credentialOf(from).key) {
			most = gateway.SmallBody
		}
	}
	if err := r.body.Read(s.cfg.Queues.Memory.Bodies, w, from, most); err != nil {
		gateway.Drain(from)
		if most == gateway.SmallBody {
			r.NoLogin = s.login(r, notAnonymous)
		}
		switch {
		case errors.Is(err, gateway.ErrTooLarge):
			return RequestEntityTooLarge.Errorf("The request has more than %s. A message with its attributes has at most 1 MiB.", units.FormatBytes(most))
		case errors.Is(err, gateway.ErrNoRoom):
			return ServiceUnavailable.Errorf("%v", err)
		}
		return Serialization.Errorf("%v", err)
	}
	r.NoLogin = s.login(r, notAnonymous) // before parsing changes the body
	if r.NoLogin == nil {
		gateway.Admitted(from)
	}
	if r.JSON {
		return r.tree.parseJSON(r.body.Bytes)
	}
	return cmp.Or(r.tree.parseQuery([]byte(from.URL.RawQuery)), r.tree.parseQuery(r.body.Bytes))
}

// takesPolicies has the actions whose attributes may be JSON, which they decode.
var takesPolicies = map[string]bool{
	"CreateQueue": true, "SetQueueAttributes": true,
	"CreateTopic": true, "SetTopicAttributes": true,
	"Subscribe": true, "SetSubscriptionAttributes": true,
}

// run calls an action, and puts the envelope around its result.
func (r *Request) run(service *Service, action *Action) error {
	if takesPolicies[r.Action] && len(r.body.Bytes) > gateway.SmallBody {
		room, err := r.server.cfg.Queues.Memory.Decoded.Take(r.Context(), "", queueapi.JSONCost*len(r.body.Bytes))
		if err != nil {
			return err
		}
		defer room.Release()
	}
	w := &r.Out
	if r.begin(r.Action, service); !r.JSON && !action.NoResult {
		w.Open(r.Action + "Result")
	}
	if err := action.Serve(r); err != nil || r.Err() != nil {
		return cmp.Or(r.Err(), err)
	}
	if !r.JSON {
		if !action.NoResult {
			w.Close()
		}
		w.Open("ResponseMetadata")
		w.Text("RequestId", r.id)
		w.Close()
	}
	w.Close()
	return nil
}

// begin opens the outermost structure of an answer.
func (r *Request) begin(name string, service *Service) {
	w := &r.Out
	if w.reset(r.JSON); r.JSON {
		w.b, w.open = append(w.b, '{'), append(w.open, level{end: "}"})
		return
	}
	name += "Response"
	w.b, w.open = append(w.b, `<?xml version="1.0"?><`+name+` xmlns="`+service.Namespace+`">`...), append(w.open, level{end: name})
}

func (r *Request) writeError(h http.Header, service *Service, e *Error) {
	w := &r.Out
	if r.begin("Error", service); r.JSON {
		h["X-Amzn-Query-Error"] = []string{e.Code + ";" + e.fault()}
		w.Text("__type", e.jsonType())
		w.Text("message", e.Message)
	} else {
		w.Open("Error")
		w.Text("Type", e.fault())
		w.Text("Code", e.Code)
		w.Text("Message", e.Message)
		w.Close()
		w.Text("RequestId", r.id)
	}
	w.Close()
}

var jsonType, xmlType = []string{"application/x-amz-json-1.0"}, []string{"text/xml"}

func (r *Request) send(w http.ResponseWriter, status int, body []byte) {
	h := w.Header()
	if h["Content-Type"] = xmlType; r.JSON {
		h["Content-Type"] = jsonType
	}
	values := []string{strconv.Itoa(len(body)), r.id}
	h["Content-Length"], h["X-Amzn-Requestid"] = values[:1], values[1:]
	gateway.BeginAnswer(w, status)
	_, err := w.Write(body)
	if r.Unsent != nil && (err != nil || status != http.StatusOK || http.NewResponseController(w).Flush() != nil) {
		r.Unsent()
	}
}

func (s *Server) release(r *Request) {
	r.Room.Release()
	if r.body.Release(); cap(r.body.Bytes) <= maxKept && cap(r.Out.b) <= maxKept && cap(r.tree.nodes) <= 1024 {
		*r = Request{server: s, body: r.body, tree: r.tree, Out: r.Out}
		s.requests.Put(r)
	}
}
