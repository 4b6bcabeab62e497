package main

import (
	"context"
	"fmt"
	"math/rand/v2"
	"sync/atomic"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"
)

const (
	historyPrefix = "history/"
	historyKeys   = 4
	endKey        = historyPrefix + "end"
	probeInterval = 333 * time.Millisecond
)

// A history prints operations and watch events for the checker in e2e/src/history.
type history struct {
	values atomic.Int64
	// The revisions of the last acknowledged put, and of the last event that any watch received.
	written, watched maximum
}

// probes starts a watch through the client, and returns probes for writes, reads and that watch.
func (h *history) probes(target string, client *clientv3.Client) []probe {
	var received maximum
	go h.watch(target, client, &received)
	return []probe{
		{target, "writes", probeInterval, func(ctx context.Context) error { return h.write(ctx, client) }},
		{target, "reads", probeInterval, func(ctx context.Context) error { return h.read(ctx, client) }},
		{target, "watch", probeInterval, func(ctx context.Context) error {
			return await(ctx, &received, max(h.written.Load(), h.watched.Load())+1)
		}},
	}
}

func (h *history) write(ctx context.Context, kv clientv3.KV) error {
	key := randomKey()
	switch rand.N(5) {
	case 0:
		return record(object{"Delete": object{"key": key}}, func() (object, error) {
			response, err := kv.Delete(ctx, key)
			if err != nil {
				return nil, err
			}
			return object{"Deleted": object{"revision": response.Header.Revision, "deleted": response.Deleted}}, nil
		})
	case 1, 2:
		expected, value := h.written.Load(), h.uniqueValue()
		return record(object{"PutIf": object{"key": key, "expected": expected, "value": value}}, func() (object, error) {
			unchanged := clientv3.Compare(clientv3.ModRevision(key), "=", expected)
			response, err := kv.Txn(ctx).If(unchanged).Then(clientv3.OpPut(key, value)).Else(clientv3.OpGet(key)).Commit()
			if err != nil {
				return nil, err
			}
			if response.Succeeded {
				return h.writeOutcome(response.Header.Revision), nil
			}
			return readOutcome(response.Header.Revision, response.Responses[0].GetResponseRange().Kvs), nil
		})
	default:
		return h.put(ctx, kv, key)
	}
}

func (h *history) put(ctx context.Context, kv clientv3.KV, key string) error {
	value := h.uniqueValue()
	return record(object{"Put": object{"key": key, "value": value}}, func() (object, error) {
		response, err := kv.Put(ctx, key, value)
		if err != nil {
			return nil, err
		}
		return h.writeOutcome(response.Header.Revision), nil
	})
}

func (h *history) read(ctx context.Context, kv clientv3.KV) error {
	key := randomKey()
	return record(object{"Get": object{"key": key, "serializable": false}}, func() (object, error) {
		response, err := kv.Get(ctx, key)
		if err != nil {
			return nil, err
		}
		term.raise(int64(response.Header.RaftTerm))
		return readOutcome(response.Header.Revision, response.Kvs), nil
	})
}

// watch prints all events and progress notifications, and resumes after any error.
func (h *history) watch(target string, client *clientv3.Client, received *maximum) {
	for ; ; time.Sleep(probeInterval) {
		ctx, cancel := context.WithCancel(clientv3.WithRequireLeader(context.Background()))
		from := clientv3.WithRev(received.Load() + 1)
		responses := client.Watch(ctx, historyPrefix, clientv3.WithPrefix(), from, clientv3.WithProgressNotify())
		go awaitProgress(ctx, client)
		for response := range responses {
			if response.IsProgressNotify() {
				progress := object{"target": target, "after": received.Load(), "revision": response.Header.Revision}
				emit(object{"Progress": progress})
			}
			received.raise(response.CompactRevision - 1)
			for _, event := range response.Events {
				change := object{"revision": event.Kv.ModRevision, "key": string(event.Kv.Key)}
				if event.Type == clientv3.EventTypePut {
					change["value"] = string(event.Kv.Value)
				}
				emit(object{"Delivery": object{"target": target, "after": received.Load(), "event": change}})
				received.raise(event.Kv.ModRevision)
				h.watched.raise(event.Kv.ModRevision)
			}
		}
		cancel()
		// The client doesn't renew the token of a watch stream, but does so for this request.
		ctx, cancel = context.WithTimeout(context.Background(), time.Second)
		_, _ = client.Get(ctx, endKey, clientv3.WithSerializable())
		cancel()
	}
}

// awaitProgress acts like the cache of Kubernetes' API server, which reads its prefix and then requests progress.
func awaitProgress(ctx context.Context, client *clientv3.Client) {
	for sleep(ctx, 500*time.Millisecond) == nil {
		read, cancel := context.WithTimeout(ctx, time.Second)
		_, _ = client.Get(read, historyPrefix)
		cancel()
		_ = client.RequestProgress(ctx)
	}
}

// await returns when a watch has received the revision.
func await(ctx context.Context, received *maximum, revision int64) error {
	for received.Load() < revision {
		if err := sleep(ctx, probeInterval); err != nil {
			return err
		}
	}
	return nil
}

// finish writes a last key, and waits for its event.
func (h *history) finish(client *clientv3.Client) {
	retry(func(ctx context.Context) (any, error) { return nil, h.put(ctx, client, endKey) })
	retry(func(ctx context.Context) (any, error) { return nil, await(ctx, &h.watched, h.written.Load()) })
}

func record(call object, send func() (object, error)) error {
	operation := object{"client": 0, "call": call, "outcome": "Unknown", "invoked_ns": time.Since(started)}
	outcome, err := send()
	operation["returned_ns"] = time.Since(started)
	if err == nil {
		operation["outcome"] = outcome
	}
	emit(object{"Operation": operation})
	return err
}

func (h *history) writeOutcome(revision int64) object {
	h.written.raise(revision)
	return object{"Written": object{"revision": revision}}
}

func readOutcome(revision int64, kvs []*mvccpb.KeyValue) object {
	read := object{"revision": revision}
	if len(kvs) > 0 {
		read["found"] = object{"value": string(kvs[0].Value), "mod_revision": kvs[0].ModRevision}
	}
	return object{"Read": read}
}

func (h *history) uniqueValue() string {
	return fmt.Sprint(h.values.Add(1))
}

func randomKey() string {
	return fmt.Sprint(historyPrefix, rand.N(historyKeys))
}
