// Works under a lock by key, by the rules of docs/locks.md.
// With Go 1.27 or later: go run lock.go jobs/ann@example.org 10
package main

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log"
	"net/http"
	"os"
	"strconv"
	"time"
)

const margin = 100 * time.Millisecond // for a cancellation to take effect

var client = http.Client{Timeout: 40 * time.Second} // the wait, and 10 s

type answer struct {
	ID          string `json:"id"`
	Term        int64  `json:"term"`
	RemainingMs int64  `json:"remaining_ms"`
	Error       string `json:"error"`
}

func post(path string, content map[string]string) (result answer, err error) {
	sidecar := cmp.Or(os.Getenv("LEADERLEASE_URL"), "http://127.0.0.1:4040")
	body, _ := json.Marshal(content)
	response, err := client.Post(sidecar+"/v1/locks"+path, "application/json", bytes.NewReader(body))
	if err != nil {
		return result, errors.Unwrap(err) // without the URL, which contains the lock's id
	}
	defer response.Body.Close()
	if err = json.NewDecoder(response.Body).Decode(&result); err == nil && response.StatusCode >= 300 {
		err = errors.New(result.Error)
	}
	return result, err
}

// withLock calls step until it returns true. Each step is cancelled before the lock can end, so keep it short.
func withLock(name string, step func(ctx context.Context, term int64) (bool, error)) error {
	lock, err := post("", map[string]string{"name": name, "wait": "30s"})
	if err != nil {
		return err
	}
	defer post("/"+lock.ID+"/release", nil) // without a release, the lock expires
	for isDone := false; !isDone && err == nil; {
		askedAt := time.Now() // monotonic; remaining_ms counts from before the request
		var fresh answer
		if fresh, err = post("/"+lock.ID+"/refresh", nil); err != nil {
			return err
		}
		deadline := askedAt.Add(time.Duration(fresh.RemainingMs)*time.Millisecond - margin)
		ctx, cancel := context.WithDeadline(context.Background(), deadline)
		if err = ctx.Err(); err == nil {
			isDone, err = step(ctx, lock.Term)
		}
		cancel()
	}
	return err
}

func main() {
	steps, _ := strconv.Atoi(os.Args[2])
	// Your work. Pass ctx to each call, and send term with each write.
	err := withLock(os.Args[1], func(ctx context.Context, term int64) (bool, error) {
		select {
		case <-time.After(100 * time.Millisecond):
			fmt.Println("worked with term", term)
			steps--
			return steps <= 0, nil
		case <-ctx.Done():
			return false, ctx.Err()
		}
	})
	if err != nil {
		log.Fatal(err)
	}
}
