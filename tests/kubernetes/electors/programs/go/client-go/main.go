// An elector on client-go's leaderelection. It exits when it stops leading, as controllers do.
package main

import (
	"context"
	"errors"
	"os/signal"
	"syscall"

	"k8s.io/client-go/tools/leaderelection"
	"k8s.io/client-go/tools/leaderelection/resourcelock"

	"leaderlease.dev/electors/candidate"
)

func main() {
	c := candidate.FromFlags()
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM, syscall.SIGINT)
	defer stop()

	lock, err := resourcelock.NewFromKubeconfig(resourcelock.LeasesResourceLock, c.Namespace, c.Name,
		resourcelock.ResourceLockConfig{Identity: c.Identity}, c.Config, c.RenewDeadline)
	candidate.Check(err)
	c.Log("campaigning", "")
	leaderelection.RunOrDie(ctx, leaderelection.LeaderElectionConfig{
		Lock:            lock,
		LeaseDuration:   c.LeaseDuration,
		RenewDeadline:   c.RenewDeadline,
		RetryPeriod:     c.RetryPeriod,
		ReleaseOnCancel: true,
		Callbacks: leaderelection.LeaderCallbacks{
			OnStartedLeading: func(context.Context) { c.Log("started", "") },
			OnStoppedLeading: func() { c.Log("stopped", "") },
			OnNewLeader:      func(identity string) { c.Log("observed", identity) },
		},
	})
	if ctx.Err() == nil {
		candidate.Check(errors.New("leader election lost"))
	}
}
