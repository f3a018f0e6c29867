// The driver of the conformance suite for Go. See ../../README.md.
package main

import (
	"context"
	"encoding/json/v2"
	"errors"
	"fmt"
	"log"
	"os"
	"os/signal"
	"strings"
	"syscall"
	"time"

	"leaderlease.dev/leaderlease"
)

const pollPeriod = 20 * time.Millisecond

var scenario struct {
	Use        string   `json:"use"`
	Name       string   `json:"name"`
	Limit      int      `json:"limit"`
	WaitMs     *int64   `json:"wait_ms"`
	Schedule   string   `json:"schedule"`
	Timezone   string   `json:"timezone"`
	TimeoutMs  int64    `json:"timeout_ms"`
	GraceMs    *int64   `json:"grace_ms"`
	AtMostOnce bool     `json:"at_most_once"`
	Keys       []string `json:"keys"`
	Count      int      `json:"count"`
	Gate       string   `json:"gate"`
	Inner      string   `json:"inner"`
	Ignores    bool     `json:"ignores"`
	Fails      bool     `json:"fails"`
	NeedMs     *int64   `json:"need_ms"`
}

var errFailed = errors.New("the scenario's failure")

type fields = map[string]any

func emit(event string, content fields) {
	content["event"], content["at_ms"] = event, nowMs()
	line, _ := json.Marshal(content)
	fmt.Printf("%s\n", line)
}

func nowMs() float64 { return float64(time.Now().UnixMicro()) / 1000 }

func milliseconds(count int64) time.Duration { return time.Duration(count) * time.Millisecond }

type logEvents struct{}

func (logEvents) Write(line []byte) (int, error) {
	level, _, _ := strings.Cut(string(line), " ")
	emit("log", fields{"level": strings.ToLower(level), "text": string(line)})
	return len(line), nil
}

func work(ctx context.Context, lease *leaderlease.Lease) error {
	return runWork(ctx, &leaderlease.Run{Lease: lease})
}

func runWork(ctx context.Context, run *leaderlease.Run) error {
	emit("start", fields{
		"term": run.Term, "shard": run.Shard, "count": run.ShardCount, "slot": run.Slot,
		"tick": run.Tick.Unix(), "attempt": run.Attempt,
	})
	defer func() { emit("end", fields{"term": run.Term, "shard": run.Shard}) }()
	if scenario.NeedMs != nil {
		passedAtMs := 0.0
		for atMs := nowMs(); run.Check(milliseconds(*scenario.NeedMs)) == nil; atMs = nowMs() {
			passedAtMs = atMs
		}
		emit("checked", fields{"passed_at_ms": passedAtMs})
	}
	if scenario.Inner != "" {
		_ = leaderlease.WithLock(ctx, scenario.Inner, wait)
	}
	return wait(ctx, run.Lease)
}

func wait(ctx context.Context, run *leaderlease.Lease) error {
	for done := ctx.Done(); !exists(scenario.Gate); {
		select {
		case <-done:
			emit("cancelled", fields{"term": run.Term, "shard": run.Shard, "left_ms": run.Remaining().Milliseconds()})
			if !scenario.Ignores {
				return nil
			}
			done = nil
		case <-time.After(pollPeriod):
		}
	}
	if scenario.Fails {
		return errFailed
	}
	return nil
}

func exists(path string) bool {
	_, err := os.Stat(path)
	return err == nil
}

func call(ctx context.Context) (any, error) {
	var limit []leaderlease.LockOption
	if scenario.WaitMs != nil {
		limit = append(limit, leaderlease.Wait(milliseconds(*scenario.WaitMs)))
	}
	switch scenario.Use {
	case "leader":
		return nil, leaderlease.WhileLeader(ctx, work, leaderlease.Named(scenario.Name))
	case "shards":
		return nil, leaderlease.EachShard(ctx, scenario.Name, work)
	case "lock":
		return nil, leaderlease.WithLock(ctx, scenario.Name, work, limit...)
	case "slot":
		return nil, leaderlease.WithSlot(ctx, scenario.Name, scenario.Limit, work, limit...)
	case "job":
		return nil, leaderlease.Every(ctx, scenario.Schedule, scenario.Name, runWork, jobOptions()...)
	case "who":
		return leaderlease.Leader(ctx, leaderlease.Named(scenario.Name))
	default:
		var shards []int
		for _, key := range scenario.Keys {
			shards = append(shards, leaderlease.ShardOf(key, scenario.Count))
		}
		return shards, nil
	}
}

func jobOptions() []leaderlease.JobOption {
	options := []leaderlease.JobOption{leaderlease.Timeout(milliseconds(scenario.TimeoutMs))}
	if scenario.Timezone != "" {
		options = append(options, leaderlease.Timezone(scenario.Timezone))
	}
	if scenario.GraceMs != nil {
		options = append(options, leaderlease.Grace(milliseconds(*scenario.GraceMs)))
	}
	if scenario.AtMostOnce {
		options = append(options, leaderlease.AtMostOnce())
	}
	return options
}

func kind(err error) string {
	_, isRefusal := errors.AsType[*leaderlease.SidecarError](err)
	switch {
	case errors.Is(err, leaderlease.ErrLost):
		return "lost"
	case errors.Is(err, leaderlease.ErrLocked):
		return "locked"
	case isRefusal:
		return "refused"
	case errors.Is(err, errFailed):
		return "failed"
	case errors.Is(err, context.Canceled):
		return "cancelled"
	default:
		return "other"
	}
}

func main() {
	if err := json.Unmarshal([]byte(os.Args[1]), &scenario); err != nil {
		log.Fatal(err)
	}
	log.SetFlags(0)
	log.SetOutput(logEvents{}) // The default logger of slog writes there.
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	defer stop()
	if value, err := call(ctx); err != nil {
		emit("returned", fields{"error": kind(err), "text": err.Error()})
	} else {
		emit("returned", fields{"value": value})
	}
}
