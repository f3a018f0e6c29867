// Package leaderlease runs work as the leader, under a lock or a semaphore, for each shard, or on a schedule.
//
// It speaks only to the LeaderLease sidecar, at LEADERLEASE_URL or else at http://127.0.0.1:4040, and logs with
// [log/slog]. Each function blocks, and installs no signal handler: cancel its context to shut down.
//
// The work gets a context that ends before another holder can begin, and a [Lease], which is released after the work
// has returned. So the work must wait for the goroutines that it starts.
package leaderlease

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"
)

// margin is the time between a cancellation and the sidecar's deadline, in which the cancellation can take effect.
const margin = 100 * time.Millisecond

// ErrLost means that the work had to stop, because its lease has ended or is about to.
var ErrLost = errors.New("leaderlease: the lease has ended")

var (
	errDeadline = fmt.Errorf("%w: the sidecar has not extended it in time", ErrLost)
	errStepDown = fmt.Errorf("%w: the sidecar has stepped down, or has lost it", ErrLost)
)

// Work is what runs under a lease. It must return soon after ctx has ended.
type Work func(ctx context.Context, lease *Lease) error

// A Lease is one term of a lease, lock, slot or shard. It is safe for concurrent use.
type Lease struct {
	// Term rises with each holder. Send it with each write, so that the receiver can reject former holders.
	Term int64
	// Shard and ShardCount are set by [EachShard].
	Shard, ShardCount int
	// Slot is set by [WithSlot]. It counts from 0, and each slot has its own terms.
	Slot int

	ctx    context.Context
	cancel context.CancelCauseFunc

	mutex    sync.Mutex
	deadline time.Time
	timer    *time.Timer
	hasEnded bool
}

// Check returns an error if the work must stop, or if an action that takes need could outlast the lease. It then also
// ends the work's context. It reads the clock, so it is right even if the process was paused a moment ago.
func (lease *Lease) Check(need time.Duration) error {
	if left := lease.Remaining(); left <= 0 {
		lease.cancel(errDeadline)
	} else if left <= need {
		lease.cancel(fmt.Errorf("%w: an action needs %v, and only %v are left", ErrLost, need, left))
	}
	return context.Cause(lease.ctx)
}

// Remaining returns for how long no other holder can begin. After a cancellation, it is the time for cleaning up.
func (lease *Lease) Remaining() time.Duration {
	lease.mutex.Lock()
	defer lease.mutex.Unlock()
	return max(0, time.Until(lease.deadline))
}

// begin gives the lease its context and its first deadline. The caller must call end.
func (lease *Lease) begin(ctx context.Context, deadline time.Time) {
	lease.ctx, lease.cancel = context.WithCancelCause(ctx)
	lease.extend(deadline)
}

func (lease *Lease) extend(deadline time.Time) {
	lease.mutex.Lock()
	defer lease.mutex.Unlock()
	if lease.hasEnded {
		return
	}
	if deadline = deadline.Add(-margin); deadline.After(lease.deadline) {
		lease.deadline = deadline
	}
	if lease.timer == nil {
		lease.timer = time.AfterFunc(time.Until(lease.deadline), func() { lease.cancel(errDeadline) })
	} else {
		lease.timer.Reset(time.Until(lease.deadline))
	}
}

// run calls the work, unless the lease has ended already.
func (lease *Lease) run(work Work) error {
	if err := lease.Check(0); err != nil {
		return err
	}
	return work(lease.ctx, lease)
}

func (lease *Lease) end() {
	lease.cancel(ErrLost)
	lease.mutex.Lock()
	defer lease.mutex.Unlock()
	lease.timer.Stop()
	lease.deadline, lease.hasEnded = time.Time{}, true
}

// isCancellation tells whether the work has only passed on the reason for which it had to stop.
func isCancellation(err error) bool {
	return errors.Is(err, ErrLost) || errors.Is(err, context.Canceled) || errors.Is(err, context.DeadlineExceeded)
}
