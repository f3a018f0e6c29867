package main

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	etcd "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
	"go.uber.org/zap"
)

// etcdClient locks with etcd's own mutex, under a lease that was granted in advance.
type etcdClient struct{ session *concurrency.Session }

func connectEtcd(endpoints []string, duration time.Duration, secure *tls.Config) (client, error) {
	connection, err := etcd.New(etcd.Config{Endpoints: endpoints, TLS: secure, Logger: zap.NewNop()})
	if err != nil {
		return nil, err
	}
	session, err := concurrency.NewSession(connection, concurrency.WithTTL(int(duration.Seconds())))
	return etcdClient{session}, err
}

func (c etcdClient) acquire(ctx context.Context, name string) (operation, error) {
	mutex := concurrency.NewMutex(c.session, name)
	return func(ctx context.Context) error {
		select {
		case <-c.session.Done():
			return errors.New("the session has expired")
		default:
			return mutex.Unlock(ctx)
		}
	}, mutex.Lock(ctx)
}

// hold sends all keepalives on one stream before it reads the answers.
func (c etcdClient) hold(ctx context.Context, names []string) (operation, error) {
	var requests []*pb.LeaseKeepAliveRequest
	for range names {
		lease, err := c.session.Client().Grant(ctx, int64(longLease.Seconds()))
		if err != nil {
			return nil, err
		}
		requests = append(requests, &pb.LeaseKeepAliveRequest{ID: int64(lease.ID)})
	}
	stream, err := pb.NewLeaseClient(c.session.Client().ActiveConnection()).LeaseKeepAlive(ctx)
	return func(context.Context) error {
		for _, request := range requests {
			if err := stream.Send(request); err != nil {
				return err
			}
		}
		for range requests {
			if answer, err := stream.Recv(); err != nil {
				return err
			} else if answer.TTL <= 0 {
				return fmt.Errorf("lease %x has expired", answer.ID)
			}
		}
		return nil
	}, err
}
