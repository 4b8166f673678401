package quota

import (
	"math"
	"testing"
	"time"
)

func TestPrecedence(t *testing.T) {
	alice, app, all := One("alice"), One("app"), Part{Match: Default}
	// From the weakest to the strongest. Each comes to those before it.
	set := Set(nil)
	for i, c := range []struct {
		of, shared Entity
	}{
		{Entity{Client: all}, Entity{Client: app}},
		{Entity{Client: app}, Entity{Client: app}},
		{Entity{User: all}, Entity{User: alice}},
		{Entity{User: all, Client: all}, Entity{User: alice, Client: app}},
		{Entity{User: all, Client: app}, Entity{User: alice, Client: app}},
		{Entity{User: alice}, Entity{User: alice}},
		{Entity{User: alice, Client: all}, Entity{User: alice, Client: app}},
		{Entity{User: alice, Client: app}, Entity{User: alice, Client: app}},
	} {
		set = set.With(c.of, Limits{ConsumerBytes: float64(i + 1)})
		if limit, shared := set.find(ConsumerBytes, "alice", "app"); limit != float64(i+1) || shared != c.shared {
			t.Errorf("with %+v the limit is %v for %+v", c.of, limit, shared)
		}
		if limit, _ := set.find(ProducerBytes, "alice", "app"); limit != 0 {
			t.Errorf("producers have a limit of %v", limit)
		}
	}
}

func TestMeters(t *testing.T) {
	set := Set(nil).With(Entity{User: One("alice")}, Limits{ProducerBytes: 100}).With(Entity{IP: Part{Match: Default}}, Limits{Connections: 0.5})
	m, now := new(Meters), time.Unix(1000, 0)
	take := func(user, client string, amount float64) time.Duration {
		return m.Take(now, set, ProducerBytes, user, client, amount)
	}
	if wait := take("alice", "a", 1000); wait != 0 {
		t.Errorf("what was saved up takes %v", wait)
	}
	if wait := take("alice", "b", 200); wait != 2*time.Second {
		t.Errorf("200 more for 100 a second take %v", wait)
	}
	if wait := take("bob", "a", 1e9); wait != 0 {
		t.Errorf("a client without a quota waits %v", wait)
	}
	if wait := m.TakeIfAllowed(now, set, ProducerBytes, "alice", "a", 500); wait != 2*time.Second {
		t.Errorf("it waits %v", wait)
	}
	left := func(user string) float64 {
		amount, _ := m.Left(now, set, ProducerBytes, user, "a")
		return amount
	}
	if got := left("alice"); got != 100 {
		t.Errorf("who has used up everything can do %v", got)
	}
	now = now.Add(2 * time.Second)
	if wait := take("alice", "a", 0); wait != 0 {
		t.Errorf("afterwards it waits %v", wait)
	}
	now = now.Add(5 * time.Second)
	if got := left("alice"); got != 500 {
		t.Errorf("after 5 s it can do %v", got)
	}
	if _, limited := m.Left(now, set, ProducerBytes, "bob", "a"); limited {
		t.Error("a client without a quota is limited")
	}
	now = now.Add(-5 * time.Second)
	allowed := 0
	for range 20 {
		if m.Connect(now, set, "10.0.0.1") == 0 {
			allowed++
		}
	}
	if allowed != 6 { // what fits into the window, and the one that fills it up
		t.Errorf("%d connections are allowed at once", allowed)
	}
}

func TestMetersAreForgotten(t *testing.T) {
	set := Set(nil).With(Entity{Client: Part{Match: Default}}, Limits{ProducerBytes: 100})
	m, now := new(Meters), time.Unix(1000, 0)
	for i := range 10 * fewMeters {
		m.Take(now, set, ProducerBytes, "", time.Duration(i).String(), 1)
		now = now.Add(time.Second)
	}
	if len(m.all) > 2*fewMeters {
		t.Errorf("there are %d meters", len(m.all))
	}
}

func TestValidate(t *testing.T) {
	user, ip := Entity{User: One("a")}, Entity{IP: One("::1")}
	for _, e := range []Entity{{}, {IP: One("example.com")}, {IP: One("::1"), User: One("a")}} {
		if e.Validate() == nil {
			t.Errorf("%+v is valid", e)
		}
	}
	for _, value := range []float64{0, -1, math.NaN(), math.Inf(1)} {
		if user.Fits(ProducerBytes, value) == nil {
			t.Errorf("%v is valid", value)
		}
	}
	if user.Fits(Connections, 1) == nil || ip.Fits(ProducerBytes, 1) == nil || ip.Fits(Connections, 1) != nil || ip.Validate() != nil {
		t.Error("new connections are limited by address, and all else by user and client")
	}
}
