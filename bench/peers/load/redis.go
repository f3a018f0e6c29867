package main

import (
	"context"
	"crypto/rand"
	"crypto/tls"
	"time"

	"github.com/redis/go-redis/v9"
)

// redisPoll is how often a candidate asks: Redis has no queue for a key.
const redisPoll = time.Millisecond

var (
	redisRelease = redis.NewScript(`assert(redis.call("GET", KEYS[1]) == ARGV[1], "lock lost")
		return redis.call("DEL", KEYS[1])`)
	redisRenew = redis.NewScript(`for _, key in ipairs(KEYS) do
			if redis.call("GET", key) ~= ARGV[1] then return false end
			redis.call("PEXPIRE", key, ARGV[2])
		end
		return true`)
)

type redisClient struct {
	*redis.Client
	identity string
	duration time.Duration
}

func connectRedis(endpoints []string, duration time.Duration, secure *tls.Config) (client, error) {
	c := redisClient{redis.NewClient(&redis.Options{Addr: endpoints[0], TLSConfig: secure}), rand.Text(), duration}
	return c, c.Ping(context.Background()).Err()
}

func (c redisClient) acquire(ctx context.Context, name string) (operation, error) {
	renew, err := c.hold(ctx, []string{name})
	if err != nil {
		return nil, err
	}
	released := make(chan struct{})
	go func() {
		for ticks := time.Tick(c.duration / 3); ; {
			select {
			case <-released:
				return
			case <-ticks:
				check(renew(context.Background()))
			}
		}
	}()
	return func(ctx context.Context) error {
		released <- struct{}{}
		return redisRelease.Run(ctx, c, []string{name}, c.identity).Err()
	}, nil
}

func (c redisClient) hold(ctx context.Context, names []string) (operation, error) {
	for left := names; len(left) > 0; {
		if taken, err := c.SetNX(ctx, left[0], c.identity, c.duration).Result(); err != nil {
			return nil, err
		} else if taken {
			left = left[1:]
		} else {
			time.Sleep(redisPoll)
		}
	}
	return func(ctx context.Context) error {
		return redisRenew.Run(ctx, c, names, c.identity, c.duration.Milliseconds()).Err()
	}, nil
}
