package main

import (
	"context"
	"crypto/rand"
	"crypto/tls"
	"path"
	"time"

	"github.com/go-logr/logr"
	meta "k8s.io/apimachinery/pkg/apis/meta/v1"
	coordination "k8s.io/client-go/kubernetes/typed/coordination/v1"
	"k8s.io/client-go/tools/clientcmd"
	"k8s.io/client-go/tools/leaderelection"
	"k8s.io/client-go/tools/leaderelection/resourcelock"
	"k8s.io/klog/v2"
)

// retryPeriod is how often client-go's candidates ask and its leaders renew; 2 s is usual.
const retryPeriod = 100 * time.Millisecond

// kubernetesClient elects with client-go. Its endpoint is the path of a kubeconfig.
type kubernetesClient struct {
	leases   coordination.LeasesGetter
	identity string
	duration time.Duration
}

func init() { klog.SetLogger(logr.Discard()) }

func connectKubernetes(endpoints []string, duration time.Duration, _ *tls.Config) (client, error) {
	config, err := clientcmd.BuildConfigFromFlags("", endpoints[0])
	if err != nil {
		return nil, err
	}
	config.QPS = -1 // no rate limit
	leases, err := coordination.NewForConfig(config)
	return kubernetesClient{leases, rand.Text(), duration}, err
}

func (c kubernetesClient) lock(name string) *resourcelock.LeaseLock {
	return &resourcelock.LeaseLock{
		LeaseMeta:  meta.ObjectMeta{Namespace: meta.NamespaceSystem, Name: path.Base(name)},
		Client:     c.leases,
		LockConfig: resourcelock.ResourceLockConfig{Identity: c.identity},
	}
}

func (c kubernetesClient) acquire(ctx context.Context, name string) (operation, error) {
	started, stopped := make(chan struct{}), make(chan struct{})
	election, cancel := context.WithCancel(ctx)
	go leaderelection.RunOrDie(election, leaderelection.LeaderElectionConfig{
		Lock: c.lock(name), ReleaseOnCancel: true,
		LeaseDuration: c.duration, RenewDeadline: c.duration / 2, RetryPeriod: retryPeriod,
		Callbacks: leaderelection.LeaderCallbacks{
			OnStartedLeading: func(context.Context) { close(started) },
			OnStoppedLeading: func() { close(stopped) },
		},
	})
	return func(ctx context.Context) error {
		cancel()
		return await(ctx, stopped)
	}, await(ctx, started)
}

func (c kubernetesClient) hold(ctx context.Context, names []string) (operation, error) {
	record := resourcelock.LeaderElectionRecord{HolderIdentity: c.identity, LeaseDurationSeconds: int(c.duration.Seconds())}
	locks := make([]*resourcelock.LeaseLock, len(names))
	for i, name := range names {
		locks[i] = c.lock(name)
		if err := locks[i].Create(ctx, record); err != nil {
			return nil, err
		}
	}
	return func(ctx context.Context) error {
		record.RenewTime = meta.Now()
		for _, lock := range locks {
			if err := lock.Update(ctx, record); err != nil {
				return err
			}
		}
		return nil
	}, nil
}

func await(ctx context.Context, event <-chan struct{}) error {
	select {
	case <-event:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}
