package quorate

import (
	"context"
	"math/rand/v2"
	"net"
	"slices"
	"sync"
	"time"
)

const resolveTime = time.Second

// endpoint is one place where the service may listen.
type endpoint struct {
	address  string // The address as configured. TLS verifies this name.
	resolved string // One IP address of that name, with the port; empty if gRPC resolves the name.
	isSole   bool   // The URL leads to no other endpoint.
}

func (e endpoint) String() string {
	if e.resolved == "" {
		return e.address
	}
	return e.address + " (" + e.resolved + ")"
}

// resolve returns all endpoints of a direct URL in random order, but the one that has failed comes last.
// Any goroutine may call it.
func (r *route) resolve(ctx context.Context, failed endpoint) []endpoint {
	ctx, cancel := context.WithTimeout(ctx, resolveTime)
	defer cancel()
	addresses := slices.Compact(slices.Sorted(slices.Values(r.addresses)))
	byAddress := make([][]endpoint, len(addresses))
	var lookups sync.WaitGroup
	for i, address := range addresses {
		lookups.Go(func() { byAddress[i] = lookUp(ctx, address) })
	}
	lookups.Wait()
	endpoints := slices.Concat(byAddress...)
	endpoints[0].isSole = len(endpoints) == 1
	rand.Shuffle(len(endpoints), func(i, j int) { endpoints[i], endpoints[j] = endpoints[j], endpoints[i] })
	if index := slices.Index(endpoints, failed); index >= 0 {
		endpoints = append(slices.Delete(endpoints, index, index+1), failed)
	}
	return endpoints
}

// lookUp returns an endpoint for each IP address of a host name. If the lookup fails, it returns the name
// unresolved: gRPC then resolves it with a longer timeout, and reports the reason for a failure.
func lookUp(ctx context.Context, address string) (endpoints []endpoint) {
	host, port, err := net.SplitHostPort(address)
	if err == nil && !isSocket(address) && net.ParseIP(host) == nil {
		ips, _ := net.DefaultResolver.LookupHost(ctx, host)
		for _, ip := range slices.Compact(slices.Sorted(slices.Values(ips))) {
			endpoints = append(endpoints, endpoint{address: address, resolved: net.JoinHostPort(ip, port)})
		}
	}
	if endpoints == nil {
		return []endpoint{{address: address}}
	}
	return endpoints
}
