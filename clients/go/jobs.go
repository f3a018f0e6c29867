package leaderlease

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"net/http"
	"runtime/debug"
	"sync"
	"time"
)

const (
	defaultGrace  = 20 * time.Second
	turnTimeout   = 60 * time.Second
	resultTimeout = 30 * time.Second // for all attempts to record a result
	clockPeriod   = 5 * time.Second  // how often a sleeping job looks whether the wall clock was set
)

// A Run is one start of a scheduled job.
type Run struct {
	*Lease
	// Tick is the time for which the run was scheduled, in UTC. It is the same in a takeover, so it can be an
	// idempotency key.
	Tick time.Time
	// Attempt is 1, or 2 or 3 in a takeover.
	Attempt int
}

type job struct {
	name           string
	body           fields
	work           func(context.Context, *Run) error
	timeout, grace time.Duration
	isAtMostOnce   bool
}

// A JobOption is an option of [Every].
type JobOption func(*job)

// Timezone sets the zone of a cron expression, such as "Europe/Berlin".
func Timezone(name string) JobOption { return func(j *job) { j.body["timezone"] = name } }

// Timeout cancels a run after this time, and records it as failed. The default, 0, is no limit.
func Timeout(limit time.Duration) JobOption { return func(j *job) { j.timeout = limit } }

// MaxDelay limits how long after its tick a run may start. The default is until the next tick.
func MaxDelay(limit time.Duration) JobOption {
	return func(j *job) { j.body["max_delay"] = durationText(limit) }
}

// AtMostOnce prevents the takeover of a run that has started.
func AtMostOnce() JobOption { return func(j *job) { j.isAtMostOnce = true } }

// Grace sets how long a run may go on after the context of [Every] has ended. The default is 20 s.
func Grace(limit time.Duration) JobOption { return func(j *job) { j.grace = limit } }

// Every runs work at each tick of a schedule, in one of the processes that have this job. The schedule is a cron
// expression or a length such as "5m", and the name is a key such as "jobs/report".
//
// An error or a panic of the work is logged, and is the result of its tick. If the work was cancelled, or fails
// after ctx has ended, another process takes the tick over.
//
// Every returns nil when ctx and the running work have ended, or else a [SidecarError].
func Every(
	ctx context.Context, schedule, name string, work func(ctx context.Context, run *Run) error, options ...JobOption,
) error {
	j := &job{name: name, body: fields{"name": name, "schedule": schedule}, work: work, grace: defaultGrace}
	for _, option := range options {
		option(j)
	}
	j.body["at_most_once"] = j.isAtMostOnce
	running, interrupt := context.WithCancel(context.WithoutCancel(ctx))
	defer interrupt()
	go func() {
		select {
		case <-ctx.Done():
			sleep(running, j.grace)
			interrupt()
		case <-running.Done():
		}
	}()
	asking := ctx
	if j.isAtMostOnce { // An abandoned request can use up the only start.
		asking = running
	}

	attempts := retries{name: name, longest: longestPause}
	for added := time.Now(); ctx.Err() == nil; {
		j.body["age_ms"] = time.Since(added).Milliseconds()
		turn, err := post(asking, "/v1/jobs/next", j.body, turnTimeout)
		switch {
		case isFinal(err) && statusOf(err) != http.StatusForbidden: // The set may yet be declared or resumed.
			// In a goroutine, the result may never be read.
			slog.ErrorContext(ctx, "leaderlease: the job will never run", "name", name, "error", err)
			return err
		case err != nil:
			attempts.failed(ctx, err)
			continue
		case turn.ID == "":
			sleepByWallClock(ctx, milliseconds(turn.SleepMs))
		default:
			j.run(running, ctx, turn)
		}
		attempts.succeeded()
	}
	return nil
}

// run makes one start. Its work gets ctx, which ends a grace after call.
func (j *job) run(ctx, call context.Context, turn *answer) {
	held := hold(ctx, j.name, turn)
	defer held.release()
	run := &Run{Lease: held.lease, Tick: time.Unix(turn.Tick, 0).UTC(), Attempt: turn.Attempt}
	log := slog.With("name", j.name, "tick", run.Tick)
	late := fmt.Errorf("its timeout of %v has passed: %w", j.timeout, context.DeadlineExceeded)
	var once sync.Once
	end := func(failure error) {
		once.Do(func() {
			// Work that returns nil after a cancellation may have returned early.
			if why := context.Cause(held.lease.ctx); why == late {
				failure = late
			} else if why != nil || failure != nil && call.Err() != nil { // The shutdown may have caused the failure.
				log.WarnContext(ctx, "leaderlease: the run was interrupted", "reason", cmp.Or(why, failure))
				return
			}
			result := "succeeded"
			if failure != nil {
				result = "failed"
				log.ErrorContext(ctx, "leaderlease: the run has failed", "error", failure)
			}
			if err := j.record(held, turn.Tick, result); err != nil {
				log.WarnContext(ctx, "leaderlease: the result was not recorded", "error", err)
			}
		})
	}
	if j.timeout > 0 {
		defer time.AfterFunc(j.timeout, func() {
			held.lease.cancel(late)
			end(late)
			held.stopRefreshing() // Otherwise work that hangs would keep the next ticks from all replicas.
		}).Stop()
	}
	end(held.lease.run(func(ctx context.Context, _ *Lease) (err error) {
		defer func() {
			if value := recover(); value != nil {
				err = fmt.Errorf("panic: %v\n%s", value, debug.Stack())
			}
		}()
		return j.work(ctx, run)
	}))
}

func (j *job) record(held *lock, tick int64, result string) error {
	ctx, cancel := context.WithTimeout(held.ctx, resultTimeout)
	defer cancel()
	attempts := retries{name: j.name, longest: longestPause}
	body := fields{"name": j.name, "tick": tick, "id": held.id, "result": result}
	for {
		_, err := post(ctx, "/v1/jobs/finish", body, resultTimeout)
		if err == nil || isFinal(err) || ctx.Err() != nil {
			return err
		}
		attempts.failed(ctx, err)
	}
}

// sleepByWallClock ends early if the wall clock is set, because ticks are times of that clock.
func sleepByWallClock(ctx context.Context, length time.Duration) {
	began := time.Now().Round(0)
	for passed := time.Duration(0); 0 <= passed && passed < length && ctx.Err() == nil; passed = time.Since(began) {
		sleep(ctx, min(length-passed, clockPeriod))
	}
}
