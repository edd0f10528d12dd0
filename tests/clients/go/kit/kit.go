// Package kit has the caller that go-kit's two registries share.
package kit

import (
	"context"
	"io"
	"os"

	"clients/program"
	"github.com/go-kit/kit/endpoint"
	"github.com/go-kit/kit/sd"
	"github.com/go-kit/kit/sd/lb"
	"github.com/go-kit/log"
)

// Logger gets all that go-kit logs.
var Logger = log.With(log.NewLogfmtLogger(os.Stderr), "time", log.DefaultTimestampUTC)

// ServeCaller calls the instances in turn, by go-kit's load balancer.
func ServeCaller(instancer sd.Instancer) {
	balancer := lb.NewRoundRobin(sd.NewEndpointer(instancer, endpointAt, Logger))
	program.ServeCaller(func(ctx context.Context) (string, error) {
		call, err := balancer.Endpoint()
		if err != nil {
			return "", err
		}
		answer, err := call(ctx, nil)
		return answer.(string), err
	})
}

func endpointAt(address string) (endpoint.Endpoint, io.Closer, error) {
	return func(ctx context.Context, _ any) (any, error) { return program.Get(ctx, address) }, nil, nil
}
