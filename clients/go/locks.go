package leaderlease

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math"
	"net/http"
	"time"
)

const (
	waitMax             = 60 * time.Second // the sidecar's limit for one request
	quorumTimeout       = 15 * time.Second // how much longer than its wait a request for a lock can take
	quietWait           = 5 * time.Second  // after which a wait is logged
	refreshesPerLease   = 4
	shortestRefreshTime = 50 * time.Millisecond
)

// ErrLocked means that others still held the lock, or all slots, after the time of [Wait].
var ErrLocked = errors.New("leaderlease: locked")

// A LockOption is an option of [WithLock] and [WithSlot].
type LockOption func(wait *time.Duration)

// Wait limits the wait for the lock, but not the work. Wait(0) tries once. The default is to wait until ctx ends.
func Wait(limit time.Duration) LockOption { return func(wait *time.Duration) { *wait = limit } }

// WithLock waits for a key such as "jobs/report-42", runs work in this goroutine, releases the key, and returns the
// work's result. If the lock has ended before the work, the error matches [ErrLost]. Locks are not reentrant.
func WithLock(ctx context.Context, name string, work Work, options ...LockOption) error {
	return withGrant(ctx, name, fields{"name": name}, work, options)
}

// WithSlot is like [WithLock], but lets up to limit callers work at a time. The name is a set of keys, or one key.
func WithSlot(ctx context.Context, name string, limit int, work Work, options ...LockOption) error {
	return withGrant(ctx, name, fields{"name": name, "limit": limit}, work, options)
}

func withGrant(ctx context.Context, name string, body fields, work Work, options []LockOption) error {
	wait := time.Duration(math.MaxInt64)
	for _, option := range options {
		option(&wait)
	}
	grant, err := acquire(ctx, name, body, wait)
	if err != nil {
		return err
	}
	held := hold(ctx, name, grant)
	defer held.release()
	err = held.lease.run(work)
	why := context.Cause(held.lease.ctx)
	if !errors.Is(why, ErrLost) && held.lease.Remaining() == 0 {
		why = errDeadline
	}
	if errors.Is(why, ErrLost) && !errors.Is(err, ErrLost) {
		return errors.Join(why, err)
	}
	return err
}

func acquire(ctx context.Context, name string, body fields, wait time.Duration) (*answer, error) {
	attempts := retries{name: name, longest: longestPause}
	defer time.AfterFunc(quietWait, func() {
		slog.InfoContext(ctx, "leaderlease: still waiting; locks are not reentrant", "name", name)
	}).Stop()
	for began := time.Now(); ; {
		part := min(max(0, wait-time.Since(began)), waitMax)
		body["wait"] = durationText(part + time.Millisecond - 1) // Rounded up, or a 423 would come too early.
		grant, err := post(ctx, "/v1/locks", body, part+quorumTimeout)
		isOver := time.Since(began) >= wait
		switch {
		case err == nil:
			return grant, nil
		case ctx.Err() != nil:
			return nil, ctx.Err()
		case isOver && statusOf(err) == http.StatusLocked:
			return nil, fmt.Errorf("%w: %w", ErrLocked, err)
		case isOver || isFinal(err):
			return nil, err
		case statusOf(err) == http.StatusLocked:
			continue // The sidecar has waited already.
		}
		attempts.longest = min(longestPause, max(firstPause, wait-time.Since(began)))
		attempts.failed(ctx, err)
	}
}

// lock is a lock, a slot or the run of a job.
type lock struct {
	name, id       string
	lease          *Lease
	ctx            context.Context // never ends
	stopRefreshing context.CancelFunc
}

// hold refreshes a grant in the background, also after ctx has ended: the work may still write.
func hold(ctx context.Context, name string, grant *answer) *lock {
	held := &lock{name: name, id: grant.ID, lease: &Lease{Term: grant.Term, Slot: grant.Slot}}
	held.lease.begin(ctx, grant.deadline(grant.RemainingMs))
	held.ctx = context.WithoutCancel(ctx)
	refreshing, stop := context.WithCancel(held.ctx)
	held.stopRefreshing = stop
	go held.refresh(refreshing)
	return held
}

func (held *lock) refresh(ctx context.Context) {
	for {
		sleep(ctx, max(held.lease.Remaining()/refreshesPerLease, shortestRefreshTime))
		if ctx.Err() != nil || held.lease.Remaining() == 0 {
			return
		}
		refreshed, err := post(ctx, "/v1/locks/"+held.id+"/refresh", nil, answerTimeout)
		if refusal, ok := errors.AsType[*SidecarError](err); ok && isFinal(err) {
			held.lease.cancel(fmt.Errorf("%w: %s", ErrLost, refusal.Message))
			return
		}
		if err == nil {
			held.lease.extend(refreshed.deadline(refreshed.RemainingMs))
		}
	}
}

func (held *lock) release() {
	held.stopRefreshing()
	held.lease.end()
	if _, err := post(held.ctx, "/v1/locks/"+held.id+"/release", nil, answerTimeout); err != nil && !isFinal(err) {
		slog.WarnContext(held.ctx, "leaderlease: the lock was not released, and will expire", "name", held.name, "error", err)
	}
}
