// HashiCorp's client for Consul. The manual gives connect, stayRegistered, watchWeb and lookUpWeb.
package main

import (
	"context"
	"errors"
	"math/rand/v2"
	"net"
	"os"
	"strconv"
	"sync/atomic"

	"clients/program"
	"github.com/hashicorp/consul/api"
)

func main() {
	client := program.Must(connect())
	switch {
	case program.Role() == "replica":
		program.ServeReplica(func(stopping context.Context) error {
			return stayRegistered(stopping, client, program.Host, program.Port())
		})
	case os.Getenv("LOOKUPS") == "cached":
		program.ServeCaller(func(ctx context.Context) (string, error) {
			entries, err := lookUpWeb(ctx, client)
			if err != nil {
				return "", err
			}
			return callOneOf(ctx, entries)
		})
	default:
		var watched atomic.Value
		watched.Store([]*api.ServiceEntry{})
		go func() {
			program.Check(watchWeb(client, func(entries []*api.ServiceEntry) { watched.Store(entries) }))
		}()
		program.ServeCaller(func(ctx context.Context) (string, error) {
			return callOneOf(ctx, watched.Load().([]*api.ServiceEntry))
		})
	}
}

// The library has no load balancer.
func callOneOf(ctx context.Context, entries []*api.ServiceEntry) (string, error) {
	if len(entries) == 0 {
		return "", errors.New("no instance is known")
	}
	service := entries[rand.IntN(len(entries))].Service
	return program.Get(ctx, net.JoinHostPort(service.Address, strconv.Itoa(service.Port)))
}
