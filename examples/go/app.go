// Works only while its sidecar leads, by the three rules of docs/sidecar.md.
// With Go 1.27 or later: go build app.go && ./app
package main

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"os"
	"os/signal"
	"syscall"
	"time"
)

const (
	actionMax = 300 * time.Millisecond // an action is cancelled after this time
	margin    = 100 * time.Millisecond // for the cancellation to take effect
	pause     = 200 * time.Millisecond
)

// The timeout includes reading the body.
var client = http.Client{Timeout: time.Second}

type status struct {
	IsLeader    bool   `json:"is_leader"`
	Term        int64  `json:"term"`
	Token       int64  `json:"token"`
	RemainingMs *int64 `json:"remaining_ms"` // nil for a permanent lock
	State       string `json:"state"`
	Lease       string `json:"lease"`
}

// work is one action of your application. Pass ctx to each call, and send term with each write.
func work(ctx context.Context, term int64) error {
	select {
	case <-time.After(100 * time.Millisecond):
		fmt.Println("worked with term", term)
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

func ask(method, path string) (answer status, err error) {
	sidecar := cmp.Or(os.Getenv("LEADERLEASE_URL"), "http://127.0.0.1:4040")
	request, err := http.NewRequest(method, sidecar+path, nil)
	if err != nil {
		return answer, err
	}
	response, err := client.Do(request)
	if err != nil {
		return answer, err
	}
	defer response.Body.Close()
	err = json.NewDecoder(response.Body).Decode(&answer)
	return answer, err
}

func step(isLast bool) error {
	askedAt := time.Now() // monotonic; remaining_ms counts from before the request
	answer, err := ask("GET", "/")
	if err != nil {
		return err
	}
	if isLast || answer.State == "stepping_down" {
		// No action is running, so the next leader can begin at once.
		_, err = ask("POST", fmt.Sprintf("/v1/leases/%s/release?term=%d", answer.Lease, answer.Term))
		return err
	}
	ctx, cancel := context.WithTimeout(context.Background(), actionMax)
	defer cancel()
	needed := time.Since(askedAt) + actionMax + margin
	if answer.IsLeader && (answer.RemainingMs == nil || needed.Milliseconds() < *answer.RemainingMs) {
		return work(ctx, answer.Token)
	}
	return nil
}

func main() {
	signals := make(chan os.Signal, 1)
	signal.Notify(signals, syscall.SIGTERM, os.Interrupt)
	for isLast := false; !isLast; {
		select {
		case <-signals:
			isLast = true
		case <-time.After(pause):
		}
		if err := step(isLast); err != nil {
			fmt.Println("standing by:", err)
		}
	}
}
