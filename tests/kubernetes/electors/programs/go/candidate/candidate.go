// Package candidate has what the Go electors share: their flags, their connection and their log.
package candidate

import (
	"encoding/json"
	"flag"
	"fmt"
	"os"
	"strings"
	"time"

	"golang.org/x/sys/unix"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/clientcmd"
)

// Candidate is the result of the flags.
type Candidate struct {
	Namespace, Name, Identity                 string
	LeaseDuration, RenewDeadline, RetryPeriod time.Duration
	Config                                    *rest.Config
}

// FromFlags parses the command line. It connects with $KUBECONFIG if that is set, and as a pod otherwise.
func FromFlags() *Candidate {
	host, err := os.Hostname()
	Check(err)
	lease := flag.String("lease", "", "NAMESPACE/NAME of the Lease")
	identity := flag.String("identity", host, "the holderIdentity")
	duration := flag.Int("lease-duration", 15, "seconds")
	deadline := flag.Int("renew-deadline", 10, "seconds")
	period := flag.Float64("retry-period", 2, "seconds")
	flag.Parse()

	namespace, name, ok := strings.Cut(*lease, "/")
	if !ok {
		Check(fmt.Errorf("--lease: invalid value %q: must be NAMESPACE/NAME", *lease))
	}
	var config *rest.Config
	if path := os.Getenv("KUBECONFIG"); path != "" {
		config, err = clientcmd.BuildConfigFromFlags("", path)
	} else {
		config, err = rest.InClusterConfig()
	}
	Check(err)
	return &Candidate{
		Namespace:     namespace,
		Name:          name,
		Identity:      *identity,
		LeaseDuration: time.Duration(*duration) * time.Second,
		RenewDeadline: time.Duration(*deadline) * time.Second,
		RetryPeriod:   time.Duration(*period * float64(time.Second)),
		Config:        config,
	}
}

// Log prints an event with the time of CLOCK_MONOTONIC, which all processes of a machine share.
func (c *Candidate) Log(event, detail string) {
	var now unix.Timespec
	Check(unix.ClockGettime(unix.CLOCK_MONOTONIC, &now))
	line := map[string]any{"event": event, "identity": c.Identity, "ns": now.Nano(), "detail": detail}
	Check(json.NewEncoder(os.Stdout).Encode(line))
}

// Check ends the program if there is an error.
func Check(err error) {
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}
