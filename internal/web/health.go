package web

import (
	"errors"
	"net/http"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/fanfold/fanfold/internal/gateway"
)

// Starting sets what /readyz says that the process waits for, until SetNode is called.
func (s *Server) Starting(waitsFor string) { s.waitsFor.Store(&waitsFor) }

// Stopping has /readyz fail from now on, so that load balancers turn to other nodes while this one still serves.
func (s *Server) Stopping() { s.stopping.Store(true) }

// notReady returns why clients should not come, or nil: the node is open and not stopping, and both it and the broker are ready.
func (s *Server) notReady() error {
	if s.stopping.Load() {
		return errors.New("stopping")
	}
	node := s.node.Load()
	if node == nil {
		if waitsFor := s.waitsFor.Load(); waitsFor != nil {
			return errors.New("starting: " + *waitsFor)
		}
		return errors.New("starting")
	}
	err := (*node).Ready()
	if broker := s.broker.Load(); broker != nil && err == nil {
		err = (*broker).Ready()
	}
	return err
}

// readyGauge lets an alert see what /readyz says. A node that waits for the others still responds to scrapes.
func (s *Server) readyGauge() prometheus.Collector {
	return prometheus.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "fanfold_node_ready", Help: "1 if this node serves clients, as /readyz reports, otherwise 0.",
	}, func() float64 {
		if s.notReady() != nil {
			return 0
		}
		return 1
	})
}

// ready answers 200 if clients may come. With ?amqp, the node must also accept AMQP connections, which a full disk can prevent.
func (s *Server) ready(w http.ResponseWriter, r *http.Request) {
	err := s.notReady()
	if health := s.health.Load(); health != nil && err == nil && r.URL.Query().Has("amqp") {
		err = (*health).MetadataOutage()
	}
	if err != nil {
		writeText(w, http.StatusServiceUnavailable, err.Error())
		return
	}
	text := "ready"
	if disks, ok := (*s.node.Load()).(interface{ Full() error }); ok {
		if err := disks.Full(); err != nil { // a node with a full disk still serves readers
			text += "; " + err.Error()
		}
	}
	writeText(w, http.StatusOK, text)
}

// Health says whether the node serves clients.
type Health interface {
	// Outage returns why the node is out of service, or nil.
	Outage() error
	// MetadataOutage returns why the node refuses AMQP connections, or nil.
	MetadataOutage() error
	// StaleAccess reports whether the node must not trust its users and ACLs.
	StaleAccess() bool
}

// SetHealth makes the port follow the node's health.
func (s *Server) SetHealth(health Health) { s.health.Store(&health) }

func (s *Server) hasStaleUsers() bool {
	health := s.health.Load()
	return health != nil && (*health).StaleAccess()
}

// Disconnect closes all connections, because the node has gone out of service.
func (s *Server) Disconnect(why error) { s.server.Disconnect(why) }

// turnAway responds with 503 if the node is out of service, and reports whether it did.
func (s *Server) turnAway(w http.ResponseWriter, r *http.Request) bool {
	health := s.health.Load()
	if health == nil {
		return false
	}
	why := (*health).Outage()
	if why == nil {
		return false
	}
	gateway.Drain(r)
	w.Header().Set("Connection", "close")
	// nginx has no health checks, and cannot tell this response from one after which a publish must not be repeated.
	if r.Header.Get("Fanfold-Nginx-Retry") != "" {
		w.Header().Set("X-Accel-Redirect", "@fanfold_retry")
	}
	writeNotServed(w, "this node is out of service, because "+why.Error()+"; ask another node")
	return true
}
