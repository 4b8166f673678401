package aws

import (
	"io"
	"net/http"
)

const (
	snsVersion = "2010-03-31"
	stsVersion = "2011-06-15"
)

// serviceOf returns the service of a Query request. Some clients, and the links in SNS's messages, have no
// Version. Then the name of the action decides, or the signature if both SQS and SNS have that action.
func (s *Server) serviceOf(r *Request) *Service {
	switch version := r.Bytes("Version"); {
	case string(version) == snsVersion:
		return s.cfg.SNS
	case string(version) == stsVersion:
		return sts
	case len(version) > 0:
		return s.cfg.SQS
	}
	services := []*Service{s.cfg.SQS, s.cfg.SNS, sts}
	if credentialOf(r.HTTP).service == s.cfg.SNS.Name {
		services = []*Service{s.cfg.SNS, s.cfg.SQS, sts}
	}
	for _, service := range services {
		if _, known := service.Actions[r.Action]; known {
			return service
		}
	}
	return services[0]
}

// sts has the one action of AWS's Security Token Service that tools call to check their credentials, and to
// learn their account.
var sts = &Service{
	Name: "sts", Namespace: "https://sts.amazonaws.com/doc/" + stsVersion + "/",
	Actions: map[string]Action{"GetCallerIdentity": {Serve: getCallerIdentity}},
}

func getCallerIdentity(r *Request) error {
	user := r.Caller.Principal.Name
	r.Out.Text("Arn", ARN{Service: "iam", Account: Account, Resource: "user/" + user}.String())
	r.Out.Text("UserId", user)
	r.Out.Text("Account", Account)
	return nil
}

// serveHealth answers the probe that test set-ups wait for, without a login. It reports whether the request
// was one. With a query, the path is that of a queue.
func (s *Server) serveHealth(w http.ResponseWriter, r *http.Request) bool {
	if r.URL.Path != "/health" || r.URL.RawQuery != "" || r.Method != http.MethodGet && r.Method != http.MethodHead {
		return false
	}
	if why := s.outage(); why != nil {
		http.Error(w, "this node is out of service: "+why.Error(), http.StatusServiceUnavailable)
		return true
	}
	_, _ = io.WriteString(w, "OK\n") // the client has left
	return true
}
