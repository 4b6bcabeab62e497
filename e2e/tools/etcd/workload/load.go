package main

import (
	"bytes"
	"cmp"
	"context"
	cryptorand "crypto/rand"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"net/url"
	"sync"
	"sync/atomic"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"
)

func bursts(client *clientv3.Client) probe {
	return probe{"all", "bursts", 2 * time.Second, func(ctx context.Context) error {
		var puts sync.WaitGroup
		errs := make([]error, 100)
		for at := range errs {
			puts.Go(func() { _, errs[at] = client.Put(ctx, fmt.Sprint("bursts/", at), randomValue(500)) })
		}
		puts.Wait()
		return cmp.Or(errs...)
	}}
}

func largeValues(client *clientv3.Client) probe {
	return probe{"all", "large puts", 2 * time.Second, func(ctx context.Context) error {
		_, err := client.Put(ctx, "large", randomValue(800_000))
		return err
	}}
}

// lists stores more than a memtable holds, and reads one page after another, as kube-apiserver does.
func lists(client *clientv3.Client) probe {
	const keys, pageKeys, txnKeys = 5000, 500, 100
	key := func(number int) string { return fmt.Sprintf("pods/%04d", number) }
	// In random order, so that a page is spread over the disk.
	for numbers := rand.Perm(keys); len(numbers) > 0; numbers = numbers[txnKeys:] {
		var puts []clientv3.Op
		for _, number := range numbers[:txnKeys] {
			puts = append(puts, clientv3.OpPut(key(number), key(number)+randomValue(4000)))
		}
		retry(func(ctx context.Context) (any, error) { return client.Txn(ctx).Then(puts...).Commit() })
	}
	var pages, revision atomic.Int64
	return probe{"all", "lists", time.Second, func(ctx context.Context) error {
		first := int(pages.Add(1)) * pageKeys % keys
		if first == 0 {
			revision.Store(0)
		}
		read := func() (*clientv3.GetResponse, error) {
			at := clientv3.WithRev(revision.Load())
			return client.Get(ctx, key(first), clientv3.WithRange("pods0"), clientv3.WithLimit(pageKeys), at)
		}
		page, err := read()
		if errors.Is(err, rpctypes.ErrCompacted) {
			revision.Store(0)
			page, err = read()
		}
		if err != nil {
			return err
		}
		revision.CompareAndSwap(0, page.Header.Revision)
		if len(page.Kvs) != pageKeys || page.Count != int64(keys-first) || page.More != (first+pageKeys < keys) {
			violation("the page from %s has %d of %d keys, and more=%t", key(first), len(page.Kvs), page.Count, page.More)
		}
		for at, kv := range page.Kvs {
			if string(kv.Key) != key(first+at) || !bytes.HasPrefix(kv.Value, kv.Key) {
				violation("a page has %s=%.9q in place of %s", kv.Key, kv.Value, key(first+at))
				break
			}
		}
		return nil
	}}
}

// stickWatchers opens watches on the last member, and never reads them.
func stickWatchers(endpoints []string) {
	// A fixed window, which gRPC would otherwise grow.
	client := connect(endpoints[len(endpoints)-1:], grpc.WithStaticStreamWindowSize(1<<16))
	stream := must(pb.NewWatchClient(client.ActiveConnection()).Watch(context.Background()))
	create := &pb.WatchRequest_CreateRequest{CreateRequest: &pb.WatchCreateRequest{Key: []byte{0}, RangeEnd: []byte{0}}}
	for range 200 {
		must(0, stream.Send(&pb.WatchRequest{RequestUnion: create}))
	}
	for range 200 {
		retry(func(ctx context.Context) (any, error) { return client.Put(ctx, "unread", randomValue(100)) })
	}
}

// checkPorts connects and disconnects, as load balancers do.
func checkPorts(endpoints []string) {
	for range time.Tick(100 * time.Millisecond) {
		for _, endpoint := range endpoints {
			if connection, err := net.DialTimeout("tcp", must(url.Parse(endpoint)).Host, time.Second); err == nil {
				connection.Close()
			}
		}
	}
}

// randomValue returns bytes that don't compress.
func randomValue(size int) string {
	value := make([]byte, size)
	must(cryptorand.Read(value))
	return string(value)
}
