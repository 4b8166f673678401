package web

import "net/http"

// Starting sets what /readyz says that the process waits for, until SetNode is called.
func (s *Server) Starting(waitsFor string) { s.waitsFor.Store(&waitsFor) }

// Stopping has /readyz fail from now on, so that load balancers turn to other nodes while this one still serves.
func (s *Server) Stopping() { s.stopping.Store(true) }

// ready answers 200 if clients may come: the node is open and not stopping, and both it and the broker are
// ready.
func (s *Server) ready(w http.ResponseWriter, _ *http.Request) {
	if s.stopping.Load() {
		writeText(w, http.StatusServiceUnavailable, "stopping")
		return
	}
	node := s.node.Load()
	if node == nil {
		text := "starting"
		if waitsFor := s.waitsFor.Load(); waitsFor != nil {
			text += ": " + *waitsFor
		}
		writeText(w, http.StatusServiceUnavailable, text)
		return
	}
	err := (*node).Ready()
	if broker := s.broker.Load(); broker != nil && err == nil {
		err = (*broker).Ready()
	}
	if err != nil {
		writeText(w, http.StatusServiceUnavailable, err.Error())
		return
	}
	text := "ready"
	if disks, ok := (*node).(interface{ Full() error }); ok {
		if err := disks.Full(); err != nil { // a node with a full disk still serves readers
			text += "; " + err.Error()
		}
	}
	writeText(w, http.StatusOK, text)
}
