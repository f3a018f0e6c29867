package main

import (
	"context"
	"crypto/tls"
	"fmt"
	"net"
	"time"

	"github.com/go-zookeeper/zk"
)

// zooKeeperClient locks by ZooKeeper's recipe: ephemeral, sequential nodes and a watch.
type zooKeeperClient struct{ connection *zk.Conn }

func connectZooKeeper(endpoints []string, duration time.Duration, secure *tls.Config) (client, error) {
	dial := func(network, address string, timeout time.Duration) (link net.Conn, err error) {
		if secure == nil {
			link, err = net.DialTimeout(network, address, timeout)
		} else {
			link, err = tls.DialWithDialer(&net.Dialer{Timeout: duration}, network, address, secure)
		}
		return &impatient{Conn: link, patience: duration / 3}, err
	}
	connection, events, err := zk.Connect(endpoints, duration, zk.WithLogInfo(false), zk.WithDialer(dial), zk.WithHostProvider(&rotation{servers: endpoints}))
	if err != nil {
		return nil, err
	}
	for event := range events {
		if event.State == zk.StateHasSession {
			break
		}
	}
	return zooKeeperClient{connection}, nil
}

func (c zooKeeperClient) acquire(_ context.Context, name string) (operation, error) {
	lock := zk.NewLock(c.connection, "/"+name, zk.WorldACL(zk.PermAll))
	return func(context.Context) error { return lock.Unlock() }, lock.Lock()
}

// hold renews the session, as every request does.
func (c zooKeeperClient) hold(ctx context.Context, names []string) (operation, error) {
	if len(names) != 1 {
		return nil, fmt.Errorf("%d leases: a ZooKeeper session has only one timer", len(names))
	}
	_, err := c.acquire(ctx, names[0])
	return func(context.Context) error {
		_, _, err := c.connection.Exists("/" + names[0])
		return err
	}, err
}

// impatient waits for a server's first answer only as long as ZooKeeper's own Java client does.
// The library waits for over six session timeouts, which would count as a pause of the servers.
type impatient struct {
	net.Conn
	patience time.Duration
	hasAsked bool
}

func (c *impatient) SetReadDeadline(deadline time.Time) error {
	if !c.hasAsked {
		c.hasAsked, deadline = true, time.Now().Add(c.patience)
	}
	return c.Conn.SetReadDeadline(deadline)
}

const reconnectPause = 20 * time.Millisecond

// rotation tries the servers in order. The library's default sleeps for a second after each round,
// which would count as a pause of the servers.
type rotation struct {
	servers []string
	tries   int
}

func (r *rotation) Init([]string) error { return nil }
func (r *rotation) Len() int            { return len(r.servers) }
func (r *rotation) Connected()          {}

func (r *rotation) Next() (server string, sleep bool) {
	if r.tries > 0 {
		time.Sleep(reconnectPause)
	}
	r.tries++
	return r.servers[(r.tries-1)%len(r.servers)], false
}
