// The application of bench/lease.py. It does the same work under client-go's elector and beside a sidecar.
package main

import (
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"net"
	"net/http"
	"os"
	"os/signal"
	"strconv"
	"sync"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	corev1 "k8s.io/client-go/kubernetes/typed/core/v1"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/leaderelection"
	"k8s.io/client-go/tools/leaderelection/resourcelock"

	"leaderlease.dev/electors/candidate"
)

const (
	stepTime = 100 * time.Millisecond // from the check of the leadership to the write
	needed   = 400 * time.Millisecond // the validity that a step needs
	pause    = 20 * time.Millisecond  // between two questions of a standby to its sidecar
)

var (
	hasSidecar = flag.Bool("sidecar", false, "ask the sidecar who leads, instead of running client-go's elector")
	releases   = flag.Bool("release", false, "release when the work has ended (ReleaseOnCancel in client-go)")
	writes     = flag.Bool("write", false, "end each step with a write to the ConfigMap that has the name of the lease")
	checksTerm = flag.Bool("check-term", false, "do not write if the ConfigMap has a higher term")
	journal    = flag.String("journal", "", "the file that gets a line for each step")
)

type worker struct {
	*candidate.Candidate
	configMaps corev1.ConfigMapInterface
	journal    *json.Encoder
}

func main() {
	c := candidate.FromFlags()
	unlimited := rest.CopyConfig(c.Config)
	unlimited.QPS = -1
	file, err := os.OpenFile(*journal, os.O_APPEND|os.O_CREATE|os.O_WRONLY, 0o644)
	candidate.Check(err)
	w := worker{c, corev1.NewForConfigOrDie(unlimited).ConfigMaps(c.Namespace), json.NewEncoder(file)}

	running, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	defer stop()
	probed, err := net.Listen("tcp", ":8080")
	candidate.Check(err)
	go http.Serve(probed, http.NotFoundHandler())
	if *hasSidecar {
		w.followSidecar(running)
	} else {
		w.followClientGo(running)
	}
}

// followClientGo works until the elector ends its context. It exits if the Lease is lost, as controllers do.
func (w worker) followClientGo(running context.Context) {
	lock, err := resourcelock.NewFromKubeconfig(resourcelock.LeasesResourceLock, w.Namespace, w.Name,
		resourcelock.ResourceLockConfig{Identity: w.Identity}, w.Config, w.RenewDeadline)
	candidate.Check(err)

	// ReleaseOnCancel requires that the work has ended before the elector is cancelled.
	var working sync.Mutex
	electing, cancel := context.WithCancel(context.Background())
	defer cancel()
	context.AfterFunc(running, func() {
		working.Lock()
		cancel()
	})
	leaderelection.RunOrDie(electing, leaderelection.LeaderElectionConfig{
		Lock:            lock,
		LeaseDuration:   w.LeaseDuration,
		RenewDeadline:   w.RenewDeadline,
		RetryPeriod:     w.RetryPeriod,
		ReleaseOnCancel: *releases,
		Callbacks: leaderelection.LeaderCallbacks{
			OnStartedLeading: func(leading context.Context) {
				working.Lock()
				defer working.Unlock()
				for leading.Err() == nil && running.Err() == nil {
					w.step(0)
				}
			},
			OnStoppedLeading: func() {},
		},
	})
	if running.Err() == nil {
		candidate.Check(errors.New("leader election lost"))
	}
}

type status struct {
	IsLeader    bool   `json:"is_leader"`
	Term        int64  `json:"term"`
	RemainingMs int64  `json:"remaining_ms"`
	State       string `json:"state"`
}

// followSidecar asks before each step.
func (w worker) followSidecar(running context.Context) {
	for {
		isLast, askedAt := running.Err() != nil, time.Now()
		answer := ask("GET", "/")
		if *releases && (isLast || answer.State == "stepping_down") {
			ask("POST", fmt.Sprintf("/v1/leases/%s/release?term=%d", w.Name, answer.Term))
		}
		switch {
		case isLast:
			return
		case answer.IsLeader && (time.Since(askedAt)+needed).Milliseconds() < answer.RemainingMs:
			w.step(answer.Term)
		default:
			time.Sleep(pause)
		}
	}
}

// ask returns the status of a standby if the sidecar does not answer.
func ask(method, path string) (answer status) {
	request, err := http.NewRequest(method, os.Getenv("LEADERLEASE_URL")+path, nil)
	candidate.Check(err)
	response, err := (&http.Client{Timeout: time.Second}).Do(request)
	if err != nil {
		return status{}
	}
	defer response.Body.Close()
	if json.NewDecoder(response.Body).Decode(&answer) != nil {
		return status{}
	}
	return answer
}

// step is one piece of work. Nothing cancels it, so a process that is frozen in a step finishes it when it wakes.
func (w worker) step(term int64) {
	line := map[string]any{"pod": w.Identity, "term": term, "began_ms": boottimeMs()}
	time.Sleep(stepTime)
	if *writes {
		if version, err := w.write(term); err != nil {
			line["error"] = err.Error()
		} else {
			line["version"] = json.Number(version)
		}
	}
	line["ended_ms"] = boottimeMs()
	candidate.Check(w.journal.Encode(line))
}

// write returns the new resourceVersion. Its check of the term is that of docs/fencing.md.
func (w worker) write(term int64) (string, error) {
	ctx := context.Background()
	patch := map[string]any{"data": map[string]string{"term": fmt.Sprint(term), "at": fmt.Sprint(boottimeMs())}}
	if *checksTerm {
		stored, err := w.configMaps.Get(ctx, w.Name, metav1.GetOptions{})
		if err != nil {
			return "", err
		}
		if highest, _ := strconv.ParseInt(stored.Data["term"], 10, 64); highest > term {
			return "", fmt.Errorf("term %d has already written", highest)
		}
		patch["metadata"] = map[string]string{"resourceVersion": stored.ResourceVersion}
	}
	body, err := json.Marshal(patch)
	candidate.Check(err)
	written, err := w.configMaps.Patch(ctx, w.Name, types.MergePatchType, body, metav1.PatchOptions{})
	if err != nil {
		return "", err
	}
	return written.ResourceVersion, nil
}

func boottimeMs() float64 {
	var now unix.Timespec
	candidate.Check(unix.ClockGettime(unix.CLOCK_BOOTTIME, &now))
	return float64(now.Nano()) / 1e6
}
