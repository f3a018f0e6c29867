package leaderlease

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json/v2"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"math/rand/v2"
	"net/http"
	"net/url"
	"os"
	"strings"
	"time"
)

const (
	answerTimeout  = 5 * time.Second // for an answer that needs no quorum, or for which the sidecar waits at most 2 s
	answerBytesMax = 1 << 20
	idleTimeout    = 60 * time.Second // shorter than that of the sidecar
	connectionsMax = 16               // that are kept open, and for the releases of terms
	firstPause     = 100 * time.Millisecond
	longestPause   = 5 * time.Second
)

// Unlike http.DefaultTransport, these have no proxy, and no other package replaces them.
var (
	direct   = &http.Transport{IdleConnTimeout: idleTimeout, MaxIdleConnsPerHost: connectionsMax}
	releases = &http.Transport{IdleConnTimeout: idleTimeout, MaxConnsPerHost: connectionsMax}
)

// A SidecarError is a request that the sidecar has refused, such as one with a wrong name, limit or schedule.
type SidecarError struct {
	// Status is the HTTP status of the answer. It is 0 if the request could not be built.
	Status int
	// Message says what is wrong.
	Message string
}

func (err *SidecarError) Error() string { return "leaderlease: " + err.Message }

// statusOf returns the status of a refusal, or -1 for any other error.
func statusOf(err error) int {
	if refusal, ok := errors.AsType[*SidecarError](err); ok {
		return refusal.Status
	}
	return -1
}

// isFinal tells whether the same request can only fail again.
func isFinal(err error) bool {
	switch status := statusOf(err); status {
	case http.StatusRequestTimeout, http.StatusLocked, http.StatusTooManyRequests:
		return false
	default:
		return 0 <= status && status < http.StatusInternalServerError
	}
}

// answer has the fields of all answers that the library reads.
type answer struct {
	Error       string `json:"error"`
	WaitedMs    int64  `json:"waited_ms"`
	RemainingMs int64  `json:"remaining_ms"`
	ID          string `json:"id"`
	Term        int64  `json:"term"`
	Slot        int    `json:"slot"`
	Tick        int64  `json:"tick"`
	Attempt     int    `json:"attempt"`
	SleepMs     int64  `json:"sleep_ms"`
	Name        string `json:"name"`
	Lease       string `json:"lease"`
	Count       int    `json:"count"`
	Cause       string `json:"cause"`
	Reason      string `json:"reason"`
	WaitMs      int64  `json:"wait_ms"`
	Released    *bool  `json:"released"`
	Recorded    bool   `json:"recorded"`
	Terms       []struct {
		Shard       int   `json:"shard"`
		Term        int64 `json:"term"`
		RemainingMs int64 `json:"remaining_ms"`
	} `json:"terms"`

	askedAt time.Time
}

// deadline counts from before the request, so a slow answer cannot move it.
func (a *answer) deadline(remainingMs int64) time.Time {
	return a.askedAt.Add(milliseconds(a.WaitedMs + remainingMs))
}

type fields = map[string]any

func post(ctx context.Context, path string, body fields, timeout time.Duration) (*answer, error) {
	return send(ctx, direct, http.MethodPost, path, body, timeout)
}

// send makes one request. The timeout covers the wait for a connection, and the body.
func send(
	ctx context.Context, transport *http.Transport, method, path string, body fields, timeout time.Duration,
) (*answer, error) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	request, err := newRequest(ctx, method, path, body)
	if err != nil {
		return nil, &SidecarError{Message: err.Error()}
	}
	result := &answer{askedAt: time.Now()}
	response, err := transport.RoundTrip(request) // Unlike that of a client, its error does not show the id of a lock.
	if err == nil {
		defer response.Body.Close()
		err = json.UnmarshalRead(io.LimitReader(response.Body, answerBytesMax), result)
	}
	if err != nil {
		return nil, fmt.Errorf("leaderlease: the sidecar at %s has not answered: %w", request.URL.Host, err)
	}
	isKnown := result.Lease+result.ID != "" || result.RemainingMs+result.SleepMs > 0 || result.Released != nil
	if result.Error == "" && !isKnown && !result.Recorded {
		result.Error = fmt.Sprintf("the server at %s is not a sidecar; check LEADERLEASE_URL", request.URL.Host)
	}
	if result.Error != "" {
		return nil, &SidecarError{Status: response.StatusCode, Message: result.Error}
	}
	return result, nil
}

func newRequest(ctx context.Context, method, path string, body fields) (*http.Request, error) {
	address := cmp.Or(os.Getenv("LEADERLEASE_URL"), "http://127.0.0.1:4040")
	if parsed, err := url.Parse(address); err != nil || parsed.Scheme != "http" || parsed.Host == "" {
		return nil, fmt.Errorf("LEADERLEASE_URL: invalid value %q: must be a URL such as http://127.0.0.1:4040", address)
	}
	var content []byte
	if body != nil {
		var err error
		if content, err = json.Marshal(body); err != nil {
			return nil, err
		}
	}
	return http.NewRequestWithContext(ctx, method, strings.TrimSuffix(address, "/")+path, bytes.NewReader(content))
}

// retries pauses between the attempts of one call, and logs each obstacle once.
type retries struct {
	name    string
	longest time.Duration
	pause   time.Duration
	status  int
}

func (r *retries) failed(ctx context.Context, err error) {
	if ctx.Err() != nil {
		return
	}
	if status := statusOf(err); r.pause == 0 || status != r.status {
		r.status = status
		slog.WarnContext(ctx, "leaderlease: trying again", "name", r.name, "error", err)
	}
	r.pause = min(max(2*r.pause, firstPause), r.longest)
	sleep(ctx, r.pause/2+rand.N(r.pause/2))
}

func (r *retries) succeeded() { r.pause = 0 }

func sleep(ctx context.Context, length time.Duration) {
	select {
	case <-time.After(length):
	case <-ctx.Done():
	}
}

func milliseconds(count int64) time.Duration { return time.Duration(count) * time.Millisecond }

// durationText is a duration as the sidecar reads it.
func durationText(length time.Duration) string { return fmt.Sprintf("%dms", length.Milliseconds()) }
