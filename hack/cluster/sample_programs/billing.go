// Uses a lease, a scheduled job, a semaphore and shards through the Go library, with the names of docs/libraries.md.
//
// It makes the calls that its arguments name, or else all, and logs one JSON object for each event. After SIGUSR1, the
// calls for the lease and the shards return, and the process lives on.
package main

import (
	"context"
	"log"
	"log/slog"
	"os"
	"os/signal"
	"slices"
	"sync"
	"syscall"
	"time"

	"leaderlease.dev/leaderlease"
)

const (
	schedule = "5s"
	runTime  = 2 * time.Second
	slots    = 2
	slotTime = time.Second
	stepTime = 200 * time.Millisecond
)

var events = slog.New(slog.NewJSONHandler(os.Stdout, nil))

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	defer stop()
	competing, retire := signal.NotifyContext(ctx, syscall.SIGUSR1)
	defer retire()

	var calls sync.WaitGroup
	start := func(name string, call func() error) {
		if len(os.Args) > 1 && !slices.Contains(os.Args[1:], name) {
			return
		}
		calls.Go(func() {
			if err := call(); err != nil {
				log.Fatalf("%s: %v", name, err)
			}
			events.Info("returned", "name", name)
		})
	}
	events.Info("started")
	start("billing", func() error { return leaderlease.WhileLeader(competing, lead) })
	start("queues", func() error { return leaderlease.EachShard(competing, "queues", consume) })
	start("report", func() error { return leaderlease.Every(ctx, schedule, "jobs/report", report) })
	start("exports", func() error {
		for ctx.Err() == nil {
			if err := leaderlease.WithSlot(ctx, "jobs/exports", slots, export); err != nil && ctx.Err() == nil {
				return err
			}
		}
		return nil
	})
	<-ctx.Done()
	events.Info("stopping")
	calls.Wait()
	events.Info("stopped")
}

func lead(ctx context.Context, lease *leaderlease.Lease) error {
	return work(ctx, lease, "name", "billing", "part", 0)
}

func consume(ctx context.Context, lease *leaderlease.Lease) error {
	return work(ctx, lease, "name", "queues", "part", lease.Shard)
}

func export(ctx context.Context, slot *leaderlease.Lease) error {
	ctx, cancel := context.WithTimeout(ctx, slotTime)
	defer cancel()
	return work(ctx, slot, "name", "exports", "part", slot.Slot)
}

func report(ctx context.Context, run *leaderlease.Run) error {
	ctx, cancel := context.WithTimeout(ctx, runTime)
	defer cancel()
	return work(ctx, run.Lease, "name", "report", "part", 0, "tick", run.Tick.Unix(), "attempt", run.Attempt)
}

// work takes steps until ctx ends. It ends only between two steps, so a release that does not wait shows as an overlap.
func work(ctx context.Context, lease *leaderlease.Lease, fields ...any) error {
	events := events.With(fields...).With("term", lease.Term)
	events.Info("began")
	for ctx.Err() == nil && lease.Check(2*stepTime) == nil {
		time.Sleep(stepTime)
	}
	events.Info("ended", "is_cancelled", lease.Check(0) != nil)
	return nil
}
