package management

import (
	"net/http"

	"github.com/fanfold/fanfold/internal/files/rabbitdefs"
	"github.com/fanfold/fanfold/internal/gateway/amqp"
)

type shownVirtualHost struct {
	Name      string `json:"name"`
	QueueType string `json:"default_queue_type,omitempty"`
	rabbitdefs.About
	Metadata rabbitdefs.About `json:"metadata"` // RabbitMQ has it twice, and imports this one
	Tracing  bool             `json:"tracing"`
}

func (r *request) showVirtualHost(name string) shownVirtualHost {
	about := r.amqp.About(name)
	about.Tags = append(rabbitdefs.Tags{}, about.Tags...) // not null
	return shownVirtualHost{Name: name, QueueType: r.amqp.DefaultQueueType(name), About: about, Metadata: about}
}

func (r *request) virtualHosts() error {
	return answerList(r, r.amqp.VirtualHosts(r.caller), func(name string) string { return name }, each(r.showVirtualHost))
}

func (r *request) virtualHost() error {
	name, err := r.listed()
	if err != nil {
		return err
	}
	return r.answer(http.StatusOK, r.showVirtualHost(name))
}

// declareVirtualHost leaves as it is what the body does not name.
func (r *request) declareVirtualHost() error {
	var v struct {
		QueueType   string `json:"default_queue_type"`
		Description *string
		Tags        *rabbitdefs.Tags
		Tracing     flag
	}
	return r.declare(&v, func(dryRun bool) (bool, error) {
		ctx, name := r.http.Context(), r.names[0]
		about := amqp.AboutChange{Description: v.Description, Tags: v.Tags}
		created, err := r.amqp.SetVirtualHost(ctx, r.caller, name, v.QueueType, about, dryRun)
		if created && err == nil && bool(v.Tracing) && !dryRun {
			r.Log.Warn("a virtual host asks for tracing, which Fanfold does not have", "vhost", name)
		}
		return created, err
	})
}

func (r *request) deleteVirtualHost() error {
	name, err := r.listed()
	if err == nil {
		err = r.amqp.DeleteVirtualHost(r.http.Context(), r.caller, name)
	}
	return r.done(err)
}
