package main

import (
	"context"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"os"
	"sync"
	"sync/atomic"
	"time"
)

// etcd's own timeout with default flags.
const requestTimeout = 7 * time.Second

// A probe sends requests at a fixed rate, whether or not earlier ones have returned. So a slow server gets the
// same requests as a fast one.
type probe struct {
	// A member's name, or "all".
	target   string
	name     string
	interval time.Duration
	request  func(context.Context) error
}

type object = map[string]any

var (
	started time.Time
	// The highest Raft term in any response.
	term maximum
)

// start runs the probes. The returned function cancels their requests, and waits for them.
func start(probes []probe) (stop func()) {
	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	for _, probe := range probes {
		running.Go(func() {
			// Without jitter, round robin could send all requests of a probe to one member.
			for sleep(ctx, probe.interval*3/4+rand.N(probe.interval/2)) == nil {
				running.Go(func() { probe.send(ctx) })
			}
		})
	}
	return func() {
		cancel()
		running.Wait()
	}
}

func (p probe) send(running context.Context) {
	ctx, cancel := context.WithTimeout(running, requestTimeout)
	defer cancel()
	sample := object{"probe": object{"target": p.target, "name": p.name}, "sent": time.Since(started).Seconds()}
	if err := p.request(ctx); err != nil {
		sample["error"] = err.Error()
	}
	sample["returned"], sample["term"] = time.Since(started).Seconds(), term.Load()
	if running.Err() == nil {
		emit(object{"Sample": sample})
	}
}

func sleep(ctx context.Context, pause time.Duration) error {
	select {
	case <-ctx.Done():
	case <-time.After(pause):
	}
	return ctx.Err()
}

// emit prints a `Record` of e2e/src/chaos/clients.rs.
func emit(record any) {
	must(os.Stdout.Write(append(must(json.Marshal(record)), '\n')))
}

func violation(format string, values ...any) {
	emit(object{"Violation": fmt.Sprintf(format, values...)})
}

type maximum struct{ atomic.Int64 }

func (m *maximum) raise(to int64) {
	for old := m.Load(); old < to && !m.CompareAndSwap(old, to); old = m.Load() {
	}
}
