package main

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
)

const (
	renewedTTL = 10
	// The format of `ts` in etcd's log.
	logTime = "2006-01-02T15:04:05.000000Z0700"
)

type lease struct {
	id clientv3.LeaseID
	// The lease must not expire before this time, in nanoseconds since `started`.
	validUntil maximum
}

func grant(ctx context.Context, client *clientv3.Client, ttl int64) (*lease, error) {
	sent := time.Since(started)
	response, err := client.Grant(ctx, ttl)
	if err != nil {
		return nil, err
	}
	granted := &lease{id: response.ID}
	granted.extend(sent, response.TTL)
	return granted, nil
}

func (l *lease) extend(from time.Duration, ttl int64) {
	l.validUntil.raise(int64(from + time.Duration(ttl)*time.Second))
}

// expired checks that the lease has lasted for its TTL. A violation ends with `detail`.
func (l *lease) expired(detail string) {
	if early := time.Duration(l.validUntil.Load()) - time.Since(started); early > 0 {
		violation("lease %x expired %v early%s", l.id, early, detail)
	}
}

// renewals keeps a lease alive, and replaces it if it expires.
func renewals(target string, client *clientv3.Client) probe {
	var current atomic.Pointer[lease]
	return probe{target, "renewals", 500 * time.Millisecond, func(ctx context.Context) error {
		held, sent := current.Load(), time.Since(started)
		if held == nil {
			granted, err := grant(ctx, client, renewedTTL)
			current.CompareAndSwap(nil, granted)
			return err
		}
		response, err := client.KeepAliveOnce(ctx, held.id)
		if err == nil {
			held.extend(sent, response.TTL)
		} else if errors.Is(err, rpctypes.ErrLeaseNotFound) && current.CompareAndSwap(held, nil) {
			renewed := started.Add(time.Duration(held.validUntil.Load()) - renewedTTL*time.Second)
			held.expired(fmt.Sprintf(", between %s and %s", renewed.Format(logTime), time.Now().Format(logTime)))
		}
		return err
	}}
}

// expiries puts a key with a short lease, and waits for its deletion.
func expiries(target string, client *clientv3.Client) probe {
	return probe{target, "expiries", 2 * time.Second, func(ctx context.Context) error {
		granted, err := grant(ctx, client, 2)
		if err != nil {
			return err
		}
		key := fmt.Sprintf("leased/%x", granted.id)
		if _, err := client.Put(ctx, key, "", clientv3.WithLease(granted.id)); err != nil {
			return err
		}
		for sleep(ctx, 750*time.Millisecond) == nil {
			if response, err := client.Get(ctx, key); err == nil && response.Count == 0 {
				granted.expired("")
				return nil
			}
		}
		return ctx.Err()
	}}
}

// locks has two sessions compete for a new lock.
func locks(client *clientv3.Client) probe {
	var count atomic.Int64
	return probe{"all", "locks", time.Second, func(ctx context.Context) error {
		name := fmt.Sprint("locks/", count.Add(1))
		var holders atomic.Int64
		other := make(chan error)
		go func() { other <- holdLock(ctx, client, name, &holders) }()
		return errors.Join(holdLock(ctx, client, name, &holders), <-other)
	}}
}

func holdLock(ctx context.Context, client *clientv3.Client, name string, holders *atomic.Int64) error {
	// The session's default TTL of a minute outlasts the request, so only `Unlock` releases the lock.
	session, err := concurrency.NewSession(client, concurrency.WithContext(ctx))
	if err != nil {
		return err
	}
	defer session.Orphan()
	mutex := concurrency.NewMutex(session, name)
	// After a timeout, `Lock` deletes its key without a deadline.
	locked := make(chan error, 1)
	go func() { locked <- mutex.Lock(ctx) }()
	select {
	case err = <-locked:
	case <-ctx.Done():
		err = ctx.Err()
	}
	if err != nil {
		return err
	}
	if holders.Add(1) > 1 {
		violation("two sessions hold %s", name)
	}
	time.Sleep(50 * time.Millisecond)
	holders.Add(-1)
	return mutex.Unlock(ctx)
}
