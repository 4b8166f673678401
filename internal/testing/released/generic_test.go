//go:build ci

package released

import (
	"context"

	"github.com/fanfold/fanfold/client"
)

// The generator skips generic functions, because they have no type until they are instantiated.
var _ func(func(context.Context, int, *client.Message) error) client.Handler = client.Handle[int]
