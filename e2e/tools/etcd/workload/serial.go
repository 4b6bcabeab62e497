package main

import (
	"context"
	"fmt"
	"math/rand/v2"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
)

const thinkTime = 50 * time.Millisecond

// sendSerially puts and gets a key, one request at a time. It prints each as a `Request` of e2e/src/client/load.rs.
func sendSerially(number int, client *clientv3.Client) {
	key := fmt.Sprint("serial/", number)
	operations := []clientv3.Op{clientv3.OpPut(key, "value"), clientv3.OpGet(key)}
	for {
		ctx, cancel := context.WithTimeout(context.Background(), requestTimeout)
		request := object{"client": number, "sent_us": time.Now().UnixMicro()}
		// In a fixed order, round robin could send all puts to one member.
		if _, err := client.Do(ctx, operations[rand.N(len(operations))]); err != nil {
			request["error"] = err.Error()
		}
		cancel()
		request["returned_us"] = time.Now().UnixMicro()
		emit(request)
		time.Sleep(thinkTime)
	}
}
