// The clients of a chaos trial (e2e/src/chaos). They use etcd's Go client and the JSON gateway.
//
// The program connects, prints "Ready", and starts at the first line on stdin. It prints each result as a line of JSON.
// When stdin closes, it completes the history and exits.
//
// With -serial, it is the load of migration tests instead, and runs until it is killed.
package main

import (
	"bufio"
	"context"
	"crypto/tls"
	"flag"
	"fmt"
	"io"
	"log"
	"os"
	"strings"
	"time"

	"go.etcd.io/etcd/client/pkg/v3/transport"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"
)

const setUpTimeout = time.Minute

var (
	urls     = flag.String("endpoints", "", "client URLs of the voters, separated by commas")
	caFile   = flag.String("cacert", "", "the CA, if the URLs use TLS")
	certFile = flag.String("cert", "", "the client certificate, if the members require one")
	keyFile  = flag.String("key", "", "its key")
	serial   = flag.Int("serial", 0, "runs only this many clients, which each send one request at a time")
	password = flag.String("password", "", "root's password, if authentication is enabled")
)

func main() {
	flag.Parse()
	endpoints := strings.Split(*urls, ",")
	if *serial > 0 {
		for number := range *serial {
			go sendSerially(number, connect(endpoints))
		}
		select {}
	}
	all := connect(endpoints)
	history := &history{}
	probes := history.probes("all", all)
	members := map[string]*clientv3.Client{}
	for at, endpoint := range endpoints {
		name := fmt.Sprint("m", at)
		members[name] = connect([]string{endpoint})
		probes = append(probes, history.probes(name, members[name])...)
	}
	for _, name := range flag.Args() {
		probes = append(probes, prepare(name, all, members, history)...)
	}

	started = time.Now()
	emit("Ready")
	input := bufio.NewReader(os.Stdin)
	must(input.ReadString('\n'))
	stop := start(probes)
	must(io.Copy(io.Discard, input))
	stop()
	history.finish(all)
}

// prepare sets up an optional workload, and returns its probes.
func prepare(name string, all *clientv3.Client, members map[string]*clientv3.Client, history *history) (probes []probe) {
	switch name {
	case "bursts":
		return []probe{bursts(all)}
	case "large-values":
		return []probe{largeValues(all)}
	case "lists":
		return []probe{lists(all)}
	case "leases":
		for target, client := range members {
			probes = append(probes, renewals(target, client), expiries(target, client))
		}
	case "locks":
		return []probe{locks(all)}
	case "gateway":
		return gatewayProbes(all.Endpoints(), history)
	case "stuck-watchers":
		stickWatchers(all.Endpoints())
	case "tcp-checks":
		go checkPorts(all.Endpoints())
	default:
		log.Fatalf("no workload is named %q", name)
	}
	return probes
}

func connect(endpoints []string, options ...grpc.DialOption) *clientv3.Client {
	// gRPC's default backoff grows to minutes, and would be measured as the member's outage.
	reconnect := backoff.Config{BaseDelay: 250 * time.Millisecond, Multiplier: 1, MaxDelay: 250 * time.Millisecond}
	parameters := grpc.ConnectParams{Backoff: reconnect, MinConnectTimeout: 20 * time.Second}
	config := clientv3.Config{
		Endpoints:   endpoints,
		DialTimeout: setUpTimeout,
		DialOptions: append(options, grpc.WithConnectParams(parameters)),
		TLS:         tlsConfig(),
		Logger:      zap.NewNop(),
	}
	if *password != "" {
		config.Username, config.Password = "root", *password
	}
	return retry(func(context.Context) (*clientv3.Client, error) { return clientv3.New(config) })
}

func tlsConfig() *tls.Config {
	if *caFile == "" {
		return nil
	}
	return must(transport.TLSInfo{TrustedCAFile: *caFile, CertFile: *certFile, KeyFile: *keyFile}.ClientConfig())
}

// retry repeats a request that isn't measured, and exits if it never succeeds.
func retry[T any](request func(context.Context) (T, error)) T {
	deadline := time.Now().Add(setUpTimeout)
	for {
		ctx, cancel := context.WithTimeout(context.Background(), requestTimeout)
		response, err := request(ctx)
		cancel()
		if err == nil || time.Now().After(deadline) {
			return must(response, err)
		}
		time.Sleep(100 * time.Millisecond)
	}
}

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}
