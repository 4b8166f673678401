package outbox

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"
)

const (
	leaseLasts = 5 * time.Second
	renewEvery = time.Second
)

// A lease makes one relay the active one. It is a row, because a pool may give each transaction
// another session, and a frozen process would keep a session's lock.
type lease struct {
	link
	holder string                    // this relay
	until  atomic.Pointer[time.Time] // by this process's clock; nil: another relay has it
}

func (l *lease) held() bool {
	until := l.until.Load()
	return until != nil && time.Now().Before(*until)
}

// takeLease also replaces a lease that ends too far ahead, as it does after the database's clock was set back.
const takeLease = `INSERT INTO {lease} AS old (holder, expires_at, problem) VALUES ($1, clock_timestamp() + $2::interval, $3)
	ON CONFLICT (one) DO UPDATE SET holder = excluded.holder, expires_at = excluded.expires_at, problem = excluded.problem
	WHERE old.holder = excluded.holder OR old.expires_at NOT BETWEEN clock_timestamp() AND excluded.expires_at + $2::interval`

// renew takes or extends the lease, unless another relay has it. problem is for `outbox status`, and may be empty.
func (l *lease) renew(ctx context.Context, problem string) error {
	return l.use(ctx, answerWithin, func(ctx context.Context, conn *pgx.Conn) error {
		until := time.Now().Add(leaseLasts)
		taken, err := l.write(ctx, conn, answerWithin, takeLease, l.holder, leaseLasts.String(), storable(problem))
		switch {
		case err != nil:
		case taken.RowsAffected() == 1:
			l.until.Store(&until)
		default:
			l.until.Store(nil)
		}
		return err
	})
}

// resign lets another relay take over at once.
func (l *lease) resign(ctx context.Context) {
	if l.until.Swap(nil) == nil {
		return
	}
	_ = l.use(ctx, answerWithin, func(ctx context.Context, conn *pgx.Conn) error { // after an error the lease runs out
		_, err := l.write(ctx, conn, answerWithin, `UPDATE {lease} SET expires_at = clock_timestamp() WHERE holder = $1`, l.holder)
		return err
	})
}
