package main

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"os/exec"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"
)

const (
	longLease  = time.Minute
	shortLease = 3 * time.Second
	// places is the number of servers at which latencies are measured.
	places = 3
	// handoverPause separates two handovers.
	handoverPause = 20 * time.Millisecond
	// connectingMax is the number of sessions that connect at once.
	connectingMax = 20
	// attemptTimeout ends a request to a dead server early, so that a pause is that of the servers.
	attemptTimeout = 250 * time.Millisecond
	steadyPause    = 2 * time.Millisecond
)

type result map[string]any

// work holds the arguments of all kinds of load.
type work struct {
	system                    string
	secure                    *tls.Config
	Endpoints, Names, Command []string
	Prefix, Name, CA          string
	Clients, Sessions, Leases int
	Tasks                     int
	Seconds                   float64
	DurationMs                int `json:"duration_ms"`
	QueueMs                   int `json:"queue_ms"`
	RestMs                    int `json:"rest_ms"`
}

var kinds = map[string]func(context.Context, work) result{
	"again": again, "new": newNames, "handovers": handovers, "library": library, "turns": turns, "renewals": renewals,
	"holder": holder, "wrapper": wrapper, "candidates": candidates, "sessions": sessions, "failover": failover,
}

// connect spreads clients over the servers by their number. Each knows only its own server:
// etcd's client would otherwise send each request to another one.
func (w work) connect(number int, duration time.Duration) client {
	return must(systems[w.system]([]string{w.Endpoints[number%len(w.Endpoints)]}, duration, w.secure))
}

func (w work) duration() time.Duration { return time.Duration(w.DurationMs) * time.Millisecond }

func (w work) name(number int) string { return fmt.Sprint(w.Prefix, "-", number) }

func again(ctx context.Context, w work) result {
	return w.latencies(ctx, func(place, _ int) string { return w.name(place) })
}

func newNames(ctx context.Context, w work) result {
	return w.latencies(ctx, func(place, turn int) string { return w.name(places*turn + place) })
}

// latencies times the acquires of one client at each server in turn, each after its rest. The first tenth is a warm-up.
func (w work) latencies(ctx context.Context, name func(place, turn int) string) result {
	var all [][]float64
	for place := range places {
		c := w.connect(place, longLease)
		var took []float64
		for began := time.Now(); len(took) < 2 || time.Since(began).Seconds() < w.Seconds/places; {
			time.Sleep(time.Duration(w.RestMs) * time.Millisecond)
			start := time.Now()
			release := must(c.acquire(ctx, name(place, len(took))))
			took = append(took, milliseconds(time.Since(start)))
			check(release(ctx))
		}
		all = append(all, took[1+len(took)/10:])
	}
	return result{"took_ms": all}
}

// handovers passes one lock back and forth between each ordered pair of servers, one lock at a time.
func handovers(ctx context.Context, w work) result {
	type grant struct {
		release operation
		at      time.Time
	}
	type lane struct {
		holder, candidate client
		release           operation
		next              chan grant
	}
	clients := parallel(places, func(i int) client { return w.connect(i, shortLease) })
	lanes := parallel(places*(places-1), func(i int) *lane {
		holder, candidate := clients[i%places], clients[(i+1+i/places)%places]
		return &lane{holder, candidate, must(holder.acquire(ctx, w.name(i))), make(chan grant)}
	})
	took := make([][]float64, len(lanes))
	for began := time.Now(); took[0] == nil || time.Since(began).Seconds() < w.Seconds; {
		for i, l := range lanes {
			go func() {
				release := must(l.candidate.acquire(ctx, w.name(i)))
				l.next <- grant{release, time.Now()}
			}()
		}
		time.Sleep(time.Duration(w.QueueMs) * time.Millisecond)
		for i, l := range lanes {
			start := time.Now()
			check(l.release(ctx))
			granted := <-l.next
			took[i] = append(took[i], milliseconds(granted.at.Sub(start)))
			l.holder, l.candidate, l.release = l.candidate, l.holder, granted.release
			time.Sleep(handoverPause)
		}
	}
	for _, l := range lanes {
		check(l.release(ctx))
	}
	return result{"took_ms": took}
}

// library gives each task a lock of its own.
func library(ctx context.Context, w work) result {
	return w.throughput(w.Tasks, w.Clients, 1, func(c client, name string) timed { return cycle(ctx, c, name) })
}

// turns lets all clients compete for one lock.
func turns(ctx context.Context, w work) result {
	return w.throughput(w.Clients, w.Clients, 1, func(c client, _ string) timed { return cycle(ctx, c, w.name(0)) })
}

// cycle acquires and releases. Its latency is that of the acquire.
func cycle(ctx context.Context, c client, name string) timed {
	return func() time.Duration {
		start := time.Now()
		release := must(c.acquire(ctx, name))
		took := time.Since(start)
		check(release(ctx))
		return took
	}
}

func renewals(ctx context.Context, w work) result {
	return w.throughput(w.Sessions, w.Sessions, w.Leases, func(c client, prefix string) timed {
		names := make([]string, w.Leases)
		for i := range names {
			names[i] = fmt.Sprint(prefix, "-", i)
		}
		renew := must(c.hold(ctx, names))
		return func() time.Duration {
			start := time.Now()
			check(renew(ctx))
			return time.Since(start)
		}
	})
}

// A timed function does one operation, and returns its latency.
type timed func() time.Duration

// throughput repeats one operation per task in closed loops, after a warm-up. Each counts weight times.
// The tasks are spread over the clients.
// Operations that have begun are awaited and counted, because some take as long as the measurement.
func (w work) throughput(tasks, clients, weight int, prepare func(client, string) timed) result {
	connected := parallel(clients, func(i int) client { return w.connect(i, longLease) })
	operations := parallel(tasks, func(i int) timed { return prepare(connected[i%clients], w.name(i)) })
	repeat := func(seconds float64) result {
		start := time.Now()
		took := slices.Concat(parallel(tasks, func(i int) (took []float64) {
			for time.Since(start).Seconds() < seconds {
				took = append(took, milliseconds(operations[i]()))
			}
			return took
		})...)
		return result{"per_second": float64(weight*len(took)) / time.Since(start).Seconds(), "took_ms": [][]float64{took}}
	}
	repeat(w.Seconds / 5)
	return repeat(w.Seconds)
}

// sessions holds one lock in each session until the end of input. A lock that was lost fails its release.
func sessions(ctx context.Context, w work) result {
	connecting := make(chan struct{}, connectingMax)
	releases := parallel(w.Sessions, func(i int) operation {
		connecting <- struct{}{}
		defer func() { <-connecting }()
		return must(w.connect(i, w.duration()).acquire(ctx, w.name(i)))
	})
	runUntilEndOfInput()
	check(errors.Join(parallel(w.Sessions, func(i int) error { return releases[i](ctx) })...))
	return nil
}

// wrapper holds a lock while a command runs, as `etcdctl lock` does.
func wrapper(ctx context.Context, w work) result {
	release := must(w.connect(0, w.duration()).acquire(ctx, w.Name))
	command := exec.Command(w.Command[0], w.Command[1:]...)
	command.Stdin, command.Stdout = os.Stdin, os.Stdout
	check(command.Start())
	_ = command.Wait() // It is killed.
	check(release(ctx))
	return nil
}

func holder(ctx context.Context, w work) result {
	release := must(w.connect(0, w.duration()).acquire(ctx, w.Name))
	runUntilEndOfInput()
	check(release(ctx))
	return nil
}

func candidates(ctx context.Context, w work) result {
	c := w.connect(0, w.duration())
	time.AfterFunc(handoverPause, func() { fmt.Println("ready") })
	granted := result{}
	for i, at := range parallel(len(w.Names), func(i int) (now unix.Timespec) {
		must(c.acquire(ctx, w.Names[i]))
		check(unix.ClockGettime(unix.CLOCK_MONOTONIC, &now))
		return now
	}) {
		granted[w.Names[i]] = time.Duration(at.Nano()).Seconds()
	}
	return result{"granted": granted}
}

// failover reports the longest time between two acquires of each client. A pause is measured to its end.
func failover(ctx context.Context, w work) result {
	duration := longLease
	if w.system == "ZooKeeper" {
		duration = shortLease // Its client ignores attemptTimeout, and leaves a silent server after two thirds of this.
	}
	clients := parallel(w.Clients, func(i int) client {
		first := i % len(w.Endpoints)
		return must(systems[w.system](slices.Concat(w.Endpoints[first:], w.Endpoints[:first]), duration, w.secure))
	})
	var ended atomic.Bool
	go func() {
		runUntilEndOfInput()
		ended.Store(true)
	}()
	return result{"pauses_ms": parallel(w.Clients, func(i int) float64 {
		var longest time.Duration
		name, latest := w.name(i), time.Now()
		for {
			attempt, cancel := context.WithTimeout(ctx, attemptTimeout)
			release, err := clients[i].acquire(attempt, name)
			if err == nil {
				longest, latest = max(longest, time.Since(latest)), time.Now()
				if ended.Load() {
					cancel()
					return milliseconds(longest)
				}
				err = release(attempt)
			}
			cancel()
			if err != nil {
				name = w.name(rand.Int()) // The failed attempt may have left its lock taken.
			}
			time.Sleep(steadyPause)
		}
	})}
}

func runUntilEndOfInput() {
	fmt.Println("ready")
	must(io.Copy(io.Discard, os.Stdin))
}

func parallel[T any](count int, run func(int) T) []T {
	results := make([]T, count)
	var group sync.WaitGroup
	for i := range count {
		group.Go(func() { results[i] = run(i) })
	}
	group.Wait()
	return results
}

func milliseconds(duration time.Duration) float64 { return 1000 * duration.Seconds() }
