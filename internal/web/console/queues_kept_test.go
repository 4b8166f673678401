package console

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/fanfold/fanfold/internal/auth/principal"
	"github.com/fanfold/fanfold/internal/queue/queueapi"
)

func TestOnlyASlowListIsKeptAndOnlyForItsUser(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var kept keptQueues
		ada, ken := queueapi.Caller{Principal: principal.User("ada")}, queueapi.Caller{Principal: principal.User("ken")}
		if kept.keep(&keptList{caller: ada, at: time.Now()}); kept.of(ada) != nil {
			t.Error("a quick list is kept")
		}
		if kept.keep(&keptList{caller: ada, at: time.Now().Add(-slowList)}); kept.of(ada) == nil || kept.of(ken) != nil {
			t.Error("a slow list is not kept, or another user gets it")
		}
		time.Sleep(keptFor)
		if synctest.Wait(); kept.Load() != nil {
			t.Error("the list is kept for too long")
		}
	})
}
