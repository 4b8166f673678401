package replication

import "github.com/fanfold/fanfold/replication/peer"

// Switch is the former name of Router.
//
// Deprecated: use [Router].
type Switch = Router

// NewSwitch makes a Router.
//
// Deprecated: use [NewRouter].
func NewSwitch(mesh *peer.Mesh) *Router { return NewRouter(mesh) }

// AnnounceMore does nothing.
//
// Deprecated: syncs are shared without it.
func (g *Group) AnnounceMore() {}
