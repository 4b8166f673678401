//go:build unix

// Command clientcost measures how much processor time the client library takes, beside franz-go
// alone doing the same work. Both take turns against the same broker, which runs by itself:
//
//	fanfold serve &
//	go run ./bench/clientcost --brokers localhost:9092
//
// It publishes messages of 100 bytes, and then works on them with 64 handlers that do nothing. The
// last line of each part has the median of the rounds' ratios. With --cpuprofile only the library
// works, and its profile is written.
package main

import (
	"context"
	"flag"
	"fmt"
	"os"
	"runtime"
	"runtime/pprof"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/client"
	"github.com/fanfold/fanfold/internal/formats/setting"
)

// handlers is how many run at a time.
const handlers = 64

type bench struct {
	brokers  []string
	messages int
	topic    string
	value    []byte
	library  *client.Client
	bare     *kgo.Client
	alone    bool // the library works without franz-go beside it
}

func main() {
	brokers := flag.String("brokers", "localhost:9092", "`ADDRESSES` of brokers")
	messages := flag.Int("messages", 100_000, "`number` of messages in each round")
	rounds := flag.Int("rounds", 15, "`number` of rounds")
	profile := flag.String("cpuprofile", "", "`file` for a profile of the library alone")
	flag.Parse()
	b := &bench{brokers: strings.Split(*brokers, ","), messages: *messages, value: make([]byte, 100), alone: *profile != ""}
	if err := b.profiled(*profile, *rounds); err != nil {
		fmt.Fprintln(os.Stderr, "clientcost:", err)
		os.Exit(1)
	}
}

// profiled runs the bench, and writes a profile if a file is named.
func (b *bench) profiled(file string, rounds int) error {
	if file != "" {
		f, err := os.Create(file)
		if err != nil {
			return err
		}
		defer f.Close()
		if err := pprof.StartCPUProfile(f); err != nil {
			return err
		}
		defer pprof.StopCPUProfile()
	}
	return b.run(context.Background(), rounds)
}

// part is work that both do.
type part struct {
	name          string
	library, bare func(ctx context.Context, round int) error
}

func (b *bench) run(ctx context.Context, rounds int) error {
	b.topic = fmt.Sprint("clientcost-", time.Now().UnixNano())
	var err error
	if b.library, err = client.New(client.Config{Brokers: b.brokers}); err != nil {
		return err
	}
	defer b.library.Close()
	if b.bare, err = kgo.NewClient(kgo.SeedBrokers(b.brokers...), kgo.ProducerLinger(0)); err != nil {
		return err
	}
	defer b.bare.Close()
	admin := kadm.NewClient(b.bare)
	if _, err := admin.CreateTopic(ctx, 4, -1, nil, b.topic); err != nil {
		return err
	}
	defer func() { _, _ = admin.DeleteTopic(ctx, b.topic) }()
	for _, p := range []part{{"publish", b.publish, b.produce}, {"subscribe", b.subscribe, b.share}} {
		var ratios []float64
		for round := range rounds + 1 {
			library, bare, err := b.compare(ctx, &p, round)
			if err != nil {
				return err
			}
			if round == 0 || b.alone {
				continue // both warm up
			}
			fmt.Printf("%-9s  franz-go %6v  library %6v  %.2f\n", p.name, bare, library, float64(library)/float64(bare))
			ratios = append(ratios, float64(library)/float64(bare))
		}
		if slices.Sort(ratios); len(ratios) > 0 {
			fmt.Printf("%-9s  median %.2f\n", p.name, ratios[len(ratios)/2])
		}
	}
	return nil
}

// compare returns what both take for a message. They take turns in being the first.
func (b *bench) compare(ctx context.Context, p *part, round int) (library, bare time.Duration, err error) {
	for i := range 2 {
		took, work, name := &library, p.library, "the library"
		if (i+round)%2 == 0 {
			took, work, name = &bare, p.bare, "franz-go"
			if b.alone {
				continue
			}
		}
		if *took, err = cost(ctx, round, work); err != nil {
			return 0, 0, fmt.Errorf("%s with %s: %w", p.name, name, err)
		}
		*took /= time.Duration(b.messages)
	}
	return library, bare, nil
}

// cost returns the processor time that work takes. The garbage of what was before is none of it.
func cost(ctx context.Context, round int, work func(context.Context, int) error) (time.Duration, error) {
	runtime.GC()
	before := used()
	err := work(ctx, round)
	return used() - before, err
}

func used() time.Duration {
	var u syscall.Rusage
	_ = syscall.Getrusage(syscall.RUSAGE_SELF, &u) // it cannot fail for this process
	return time.Duration(u.Utime.Nano() + u.Stime.Nano())
}

// publish has the library publish all messages.
func (b *bench) publish(ctx context.Context, _ int) error {
	return b.each(func(done func(error)) {
		b.library.PublishAsync(ctx, client.Message{Topic: b.topic, Value: b.value}, done)
	})
}

// produce has franz-go do so.
func (b *bench) produce(ctx context.Context, _ int) error {
	return b.each(func(done func(error)) {
		b.bare.Produce(ctx, &kgo.Record{Topic: b.topic, Value: b.value}, func(_ *kgo.Record, err error) { done(err) })
	})
}

func (b *bench) each(publish func(done func(error))) error {
	var all sync.WaitGroup
	var failed atomic.Pointer[error]
	all.Add(b.messages)
	done := func(err error) {
		if err != nil {
			failed.Store(&err)
		}
		all.Done()
	}
	for range b.messages {
		publish(done)
	}
	all.Wait()
	if err := failed.Load(); err != nil {
		return *err
	}
	return nil
}

// subscribe has the library handle all messages of the topic.
func (b *bench) subscribe(ctx context.Context, round int) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	var handled atomic.Int64
	return b.library.Subscribe(ctx, b.topic, func(context.Context, *client.Message) error {
		if handled.Add(1) == int64(b.messages) {
			cancel()
		}
		return nil
	}, client.Options{Group: fmt.Sprint(b.topic, "-library-", round), Concurrency: handlers})
}

// share has franz-go's share consumer give all messages to as many goroutines, and accept each.
func (b *bench) share(ctx context.Context, round int) error {
	group := fmt.Sprint(b.topic, "-bare-", round)
	alter := kmsg.NewPtrIncrementalAlterConfigsRequest()
	r := kmsg.NewIncrementalAlterConfigsRequestResource()
	r.ResourceType, r.ResourceName = kmsg.ConfigResourceTypeGroupConfig, group
	c := kmsg.NewIncrementalAlterConfigsRequestResourceConfig()
	c.Name, c.Value = setting.Reset, kmsg.StringPtr("earliest")
	r.Configs = append(r.Configs, c)
	alter.Resources = append(alter.Resources, r)
	if _, err := alter.RequestWith(ctx, b.bare); err != nil {
		return err
	}
	cl, err := kgo.NewClient(kgo.SeedBrokers(b.brokers...), kgo.ShareGroup(group), kgo.ConsumeTopics(b.topic))
	if err != nil {
		return err
	}
	defer cl.Close()
	for handled := 0; handled < b.messages; {
		fetches := cl.PollFetches(ctx)
		if err := fetches.Err(); err != nil {
			return err
		}
		fetches.EachRecord(func(r *kgo.Record) {
			r.Ack(kgo.AckAccept)
			handled++
		})
	}
	return cl.FlushAcks(ctx)
}
