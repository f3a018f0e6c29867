package leaderlease

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"hash/crc32"
	"log/slog"
	"net/http"
	"net/url"
	"time"
)

// longestTermsPause keeps the pause after a failure well below the duration of a lease.
const longestTermsPause = time.Second

// A LeaderOption is an option of [WhileLeader] and [Leader].
type LeaderOption func(name *string)

// Named selects a lease other than the sidecar's first.
func Named(lease string) LeaderOption { return func(name *string) { *name = lease } }

func leaseName(options []LeaderOption) (name string) {
	for _, option := range options {
		option(&name)
	}
	return name
}

// WhileLeader runs work in each term in which this pod leads. When ctx ends, it cancels the work, waits for it, releases
// the lease, and returns nil. If the work returns without a cancellation, WhileLeader releases, and returns its result.
func WhileLeader(ctx context.Context, work Work, options ...LeaderOption) error {
	return follow(ctx, "lease", leaseName(options), work)
}

// EachShard runs work in a goroutine for each shard of the set that this pod owns, and again in each new term. It ends
// like [WhileLeader]: if one work returns without a cancellation, all are cancelled.
func EachShard(ctx context.Context, name string, work Work) error {
	return follow(ctx, "shards", name, work)
}

// ShardOf returns the shard of a key among count shards. It is the same in all languages, and panics if count is below 1.
func ShardOf(key string, count int) int {
	if count < 1 {
		panic(fmt.Sprintf("leaderlease: count: invalid value %d: must be at least 1", count))
	}
	return int(uint64(crc32.ChecksumIEEE([]byte(key))) * uint64(count) >> 32)
}

// Leader returns the leader's identity, or "" if none is known. It names this pod only while that leads. The result can
// be out of date, so use it only for routing.
func Leader(ctx context.Context, options ...LeaderOption) (string, error) {
	path := "/"
	if name := leaseName(options); name != "" {
		path += "?lease=" + url.QueryEscape(name)
	}
	status, err := send(ctx, direct, http.MethodGet, path, nil, answerTimeout)
	if err != nil {
		return "", err
	}
	return status.Name, nil
}

type shardTerm struct {
	shard int
	term  int64
}

// follower runs the work of one call. A single lease is shard 0. Only the goroutine of follow uses the maps.
type follower struct {
	ctx    context.Context
	stop   context.CancelFunc
	caller string
	work   Work
	steps  chan func()

	seen      map[int]int64 // the latest term that was listed for each shard
	working   map[int]*Lease
	releasing map[shardTerm]bool
	result    error
}

func follow(ctx context.Context, kind, name string, work Work) error {
	f := &follower{
		caller: rand.Text(), work: work, steps: make(chan func()),
		seen: map[int]int64{}, working: map[int]*Lease{}, releasing: map[shardTerm]bool{},
	}
	f.ctx, f.stop = context.WithCancel(ctx)
	defer f.stop()
	// Work that is slow to stop still needs its deadlines.
	asking, stopAsking := context.WithCancel(context.WithoutCancel(ctx))
	defer stopAsking()
	go f.ask(asking, kind, name)

	for done := f.ctx.Done(); done != nil || len(f.working)+len(f.releasing) > 0; {
		select {
		case step := <-f.steps:
			step()
		case <-done:
			done = nil
		}
	}
	if ctx.Err() == nil { // In a goroutine, the result may never be read.
		slog.WarnContext(ctx, "leaderlease: the call has ended before its context, and competes no more",
			"name", cmp.Or(name, "leader"), "error", f.result)
	}
	return f.result
}

// ask sends one request after the other. The sidecar holds each until the terms change, or need new deadlines.
func (f *follower) ask(ctx context.Context, kind, name string) {
	attempts := retries{name: cmp.Or(name, "leader"), longest: longestTermsPause}
	explained := map[string]bool{}
	for waitMs := int64(0); ctx.Err() == nil; {
		body := fields{kind: name, "caller": f.caller, "wait_ms": waitMs}
		listed, err := post(ctx, "/v1/terms", body, milliseconds(waitMs)+answerTimeout)
		if isFinal(err) {
			f.submit(ctx, func() { f.finish(err) })
			return
		}
		if err != nil {
			attempts.failed(ctx, err)
			waitMs = 0
			continue
		}
		f.submit(ctx, func() { f.apply(listed) })
		attempts.succeeded()
		waitMs = listed.WaitMs
		if listed.Reason == "" {
			clear(explained)
		} else if !explained[listed.Cause] && f.ctx.Err() == nil {
			explained[listed.Cause] = true
			slog.InfoContext(ctx, "leaderlease: standing by", "name", listed.Lease, "reason", listed.Reason)
		}
	}
}

func (f *follower) submit(ctx context.Context, step func()) {
	select {
	case f.steps <- step:
	case <-ctx.Done():
	}
}

func (f *follower) apply(listed *answer) {
	extended := map[int]bool{}
	for _, one := range listed.Terms {
		// Work begins only when its term is first listed. Later, a release of that term may still be on its way.
		isNew := f.seen[one.Shard] != one.Term
		f.seen[one.Shard] = one.Term
		switch lease := f.working[one.Shard]; {
		case lease != nil && lease.Term == one.Term:
			if extended[one.Shard] = one.RemainingMs > 0; extended[one.Shard] {
				lease.extend(listed.deadline(one.RemainingMs))
			}
		case lease == nil && isNew && one.RemainingMs > 0 && f.ctx.Err() == nil:
			lease = &Lease{Term: one.Term, Shard: one.Shard, ShardCount: listed.Count}
			lease.begin(f.ctx, listed.deadline(one.RemainingMs))
			f.working[one.Shard], extended[one.Shard] = lease, true
			go f.run(listed.Lease, lease)
		default:
			if lease != nil && isNew {
				slog.WarnContext(f.ctx, "leaderlease: passing on a term, because the work of an earlier one has not returned",
					"name", listed.Lease, "shard", one.Shard, "term", lease.Term)
			}
			f.release(listed.Lease, shardTerm{one.Shard, one.Term})
		}
	}
	for shard, lease := range f.working {
		if !extended[shard] {
			lease.cancel(errStepDown)
		}
	}
}

func (f *follower) run(name string, lease *Lease) {
	err := lease.run(f.work) // A panic ends the process without a release, because other goroutines may still work.
	why := lease.Check(0)
	lease.end()
	log := slog.With("name", name, "shard", lease.Shard, "term", lease.Term)
	if why != nil && err != nil && !isCancellation(err) {
		log.WarnContext(f.ctx, "leaderlease: the work has failed after its cancellation", "error", err)
	} else if errors.Is(why, ErrLost) && why != errStepDown {
		log.WarnContext(f.ctx, "leaderlease: the work had to stop", "reason", why)
	}
	f.steps <- func() {
		delete(f.working, lease.Shard)
		f.release(name, shardTerm{lease.Shard, lease.Term})
		if why == nil {
			f.finish(err)
		}
	}
}

// release reports that no work runs in a term. If that fails, the sidecar lists the term again.
func (f *follower) release(name string, which shardTerm) {
	if f.releasing[which] {
		return
	}
	f.releasing[which] = true
	path := fmt.Sprintf("/v1/leases/%s/release?shard=%d&term=%d&caller=%s", name, which.shard, which.term, f.caller)
	go func() {
		_, _ = send(context.WithoutCancel(f.ctx), releases, http.MethodPost, path, nil, answerTimeout)
		f.steps <- func() { delete(f.releasing, which) }
	}()
}

func (f *follower) finish(result error) {
	if f.ctx.Err() == nil {
		f.result = result
		f.stop()
	}
}
