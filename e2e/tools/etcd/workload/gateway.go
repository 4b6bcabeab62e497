package main

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"strings"
	"sync/atomic"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
)

var gatewayPaths = map[string]string{
	"Range":        "kv/range",
	"Put":          "kv/put",
	"DeleteRange":  "kv/deleterange",
	"Txn":          "kv/txn",
	"Authenticate": "auth/authenticate",
}

// A gateway sends unary calls as JSON. Like Patroni, it stays with one member until a network error or code 14.
// It also leaves a learner, because chance decides whether it meets one.
type gateway struct {
	grpc.ClientConnInterface
	http      http.Client
	endpoints []string
	current   atomic.Int64
	token     atomic.Pointer[string]
}

func gatewayProbes(endpoints []string, h *history) []probe {
	g := &gateway{endpoints: endpoints, http: http.Client{Transport: &http.Transport{TLSClientConfig: tlsConfig()}}}
	if *password != "" {
		retry(func(ctx context.Context) (any, error) { return nil, g.logIn(ctx) })
	}
	kv := clientv3.NewKVFromKVClient(pb.NewKVClient(g), nil)
	return []probe{
		{"all", "gateway writes", probeInterval, func(ctx context.Context) error { return h.write(ctx, kv) }},
		{"all", "gateway reads", probeInterval, func(ctx context.Context) error { return h.read(ctx, kv) }},
	}
}

func (g *gateway) logIn(ctx context.Context) error {
	response, err := pb.NewAuthClient(g).Authenticate(ctx, &pb.AuthenticateRequest{Name: "root", Password: *password})
	if err == nil {
		g.token.Store(&response.Token)
	}
	return err
}

func (g *gateway) Invoke(ctx context.Context, method string, request, response any, _ ...grpc.CallOption) error {
	method = method[strings.LastIndex(method, "/")+1:]
	current := g.current.Load()
	url := g.endpoints[int(current)%len(g.endpoints)] + "/v3/" + gatewayPaths[method]
	body := must(protojson.Marshal(request.(proto.Message)))
	post := must(http.NewRequestWithContext(ctx, http.MethodPost, url, bytes.NewReader(body)))
	token := g.token.Load()
	needsToken := token != nil && method != "Authenticate"
	if needsToken {
		post.Header.Set("Authorization", *token)
	}
	code, err := g.send(post, response.(proto.Message))
	if code == codes.Unavailable || err != nil && strings.Contains(err.Error(), "not supported for learner") {
		g.current.CompareAndSwap(current, current+1)
	} else if code == codes.Unauthenticated && needsToken {
		// If the login fails, the next request repeats it.
		_ = g.logIn(ctx)
	}
	return err
}

func (g *gateway) send(post *http.Request, into proto.Message) (codes.Code, error) {
	response, err := g.http.Do(post)
	if err != nil {
		return codes.Unavailable, err
	}
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	if err != nil {
		return codes.Unavailable, err
	}
	if response.StatusCode == http.StatusOK {
		return codes.OK, protojson.Unmarshal(body, into)
	}
	var failure struct{ Code codes.Code }
	if json.Unmarshal(body, &failure) != nil {
		failure.Code = codes.Unknown
	}
	return failure.Code, fmt.Errorf("%s: %s", response.Status, bytes.TrimSpace(body))
}
