package console

import (
	"net/http"
	"slices"

	"github.com/fanfold/fanfold/internal/web/console/assets"
)

// route is a page, a part of one, or an action. Its pattern is that of an [http.ServeMux].
type route struct {
	pattern string
	serve   func(*request) error
}

// routes returns all that needs a caller.
func routes() []route {
	return slices.Concat(
		overviewRoutes, chartRoutes, queueRoutes, queueChangeRoutes, jobRoutes, jobChangeRoutes, singleJobRoutes, fanoutRoutes,
		scheduleRoutes, taskRoutes,
		topicRoutes, topicChangeRoutes, recordsRoutes, recordRoutes, publishRoutes,
		groupRoutes, transactionRoutes,
		userRoutes, aclRoutes, quotaRoutes,
	)
}

func (c *Console) newMux() *http.ServeMux {
	mux := http.NewServeMux()
	for _, to := range routes() {
		mux.Handle(to.pattern, c.handler(func(r *request) error { return r.asCaller(to.serve) }))
	}

	// These are open to everybody.
	mux.HandleFunc("GET /assets/{name}", assets.Serve)
	mux.Handle("GET /signin", c.handler((*request).signInPage))
	mux.Handle("POST /signin", c.handler((*request).signIn))
	mux.Handle("POST /signout", c.handler((*request).signOut))
	mux.Handle("GET /", c.handler(func(*request) error { return notFound("there is no such page") }))
	return mux
}

func (c *Console) handler(serve func(*request) error) http.HandlerFunc {
	return func(w http.ResponseWriter, from *http.Request) {
		r := &request{console: c, queues: c.cfg.Queues, w: w, http: from}
		defer r.end()
		r.limit(answerWithin)
		if err := serve(r); err != nil {
			r.fail(err)
		}
	}
}
