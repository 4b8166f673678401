package records

import (
	"context"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/fanfold/fanfold/internal/admin"
)

// Connect opens a client with more options. Consumers and producers of franz-go get their options
// when they are created, so this package cannot use a client that is open already. The client's
// time-out is the limit for each request.
type Connect func(context.Context, ...kgo.Opt) (*admin.Client, error)

// ask runs do within the time-out, with a client of its own.
func (connect Connect) ask(ctx context.Context, do func(context.Context, *admin.Client) error) error {
	c, err := connect(ctx)
	if err != nil {
		return err
	}
	defer c.Close()
	ctx, cancel := context.WithTimeout(ctx, c.Timeout())
	defer cancel()
	return do(ctx, c)
}
