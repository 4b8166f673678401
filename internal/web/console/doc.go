// Package console is the web console: pages that show a cluster, and buttons that change it.
//
// It has no logic of its own. Each request gets a client of package admin that reaches the nodes in
// memory with the user's own principal. So ACLs, quotas and the audit log apply as to any client.
//
//	console.go, routes.go   the handler, and what it serves
//	signin.go               who may come in, and from where
//	request.go, render.go   what a handler gets, and how it answers
//	funcs.go, list.go       what templates use; filtering, sorting and paging
//	tasks.go                long actions, with progress
//	charts.go, fanout.go    charts of the last hour; pictures of who gets a topic's records
//	templates/              all HTML
//	assets/, session/       packages: scripts and styles; sessions
//
// The other files are pages. These rules hold for all of them:
//
//   - GET changes nothing. That is why a link on another site may open a page.
//   - Names are in the query, never in the path. A group may be called ".." or "a/b", and proxies and
//     browsers rewrite such paths.
//   - Every link comes from url, which knows the prefix.
//   - The content policy allows no inline script or style.
//
// # Goroutines
//
// Each long action has one. [Console.Close] ends them, and waits.
package console
