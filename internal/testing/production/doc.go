// Package production tests every operation of every interface in the shape of production: three
// secured nodes of the real program, TLS on all ports, a balancer, and users who have exactly the
// rights that the manual names.
//
//	go test -tags processes ./internal/testing/production
//	go test -tags processes ./internal/testing/production -run 'Production/command/queue_purge/node2'
//	go test -tags processes ./internal/testing/production -binary /usr/bin/fanfold
//
// # Adding a row
//
// Each interface has a file with its table. A row has the operations that it covers, the rights in the
// words of `fanfold acl add`, what the administrator sets up, and what the user does:
//
//	{"queue purge", "read topic @; read,delete group @", queueWithJob, steps{
//		command("queue purge @ --yes"), ready("@", 0),
//	}},
//
// A row runs once at each node, with a new user and a new name in place of @. Topics and groups that
// contain the name are deleted afterwards. The row fails if an audit log has a refusal for its user.
//
// A call takes regular expressions that its answer must match, or must not match if they begin with "!".
// A named group, such as (?P<receipt>\w+), defines {receipt} for the later steps. The user's calls are
// never repeated. To check an effect, use soon, which polls as the administrator.
//
// TestProduction/complete fails until a new verb, route or method is in a table.
//
// The rows of the command line and of the Go library also run with the programs of the last release.
// If a row needs something newer, end its name with "(unreleased)". They also run with those of 0.5 to 0.7,
// except the rows whose names end with a later version, as in "(since 0.7)". In the long tier they run with those
// of 0.3 too, which also leave out the rows whose names end with "(newer)".
package production
