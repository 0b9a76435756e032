// Keeps many leases and watches with one client, while its caller kills and freezes nodes.
//
// The arguments are the nodes' URLs. Each line of input says that all nodes run: the program then checks all that it
// has seen, and answers with a report, as one line of JSON. It ends when its input does. At the first fault it prints
// the reason and exits with code 1.
package main

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"log"
	"os"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

const (
	// callLimit ends a call that a frozen node has got.
	callLimit = 5 * time.Second
	// patience is how long a cluster whose nodes all run may take for a step.
	patience = time.Minute
	pause    = 50 * time.Millisecond
)

// report names the nodes that have a role, and says what was checked so far.
type report struct {
	Leader   string `json:"leader"`
	Renewals string `json:"renewals"`
	Watches  string `json:"watches"`
	Checked  string `json:"checked"`
}

func connect() *clientv3.Client {
	client, err := clientv3.New(clientv3.Config{
		Endpoints: flag.Args(), DialTimeout: 10 * time.Second, Logger: zap.NewNop(),
	})
	if err != nil {
		log.Fatalf("cannot connect: %v", err)
	}
	return client
}

// attempt makes a call, and tells whether it has succeeded. If not, its outcome is unknown. An error that no lost
// node explains is a fault.
func attempt(what string, call func(ctx context.Context) error) bool {
	ctx, cancel := context.WithTimeout(context.Background(), callLimit)
	defer cancel()
	err := call(ctx)
	if err == nil {
		return true
	}
	code := status.Code(err)
	if known := (rpctypes.EtcdError{}); errors.As(err, &known) {
		code = known.Code()
	}
	if deadline, _ := ctx.Deadline(); code != codes.Unavailable && time.Until(deadline) > pause {
		log.Fatalf("cannot %s: %v", what, err)
	}
	return false
}

// insist repeats a call until it succeeds, and returns its answer.
func insist[Answer any](what string, call func(ctx context.Context) (Answer, error)) Answer {
	var answer Answer
	var err error
	for began := time.Now(); time.Since(began) < patience; time.Sleep(pause) {
		if attempt(what, func(ctx context.Context) error { answer, err = call(ctx); return err }) {
			return answer
		}
	}
	log.Fatalf("cannot %s within %v: %v", what, patience, err)
	return answer
}

// leader returns the member that leads the key space.
func leader(client *clientv3.Client) uint64 {
	return insist("find the leader", func(ctx context.Context) (uint64, error) {
		answer, err := client.Status(ctx, flag.Arg(0))
		if err != nil {
			return 0, err
		}
		if answer.Leader == 0 {
			return 0, rpctypes.ErrNoLeader
		}
		return answer.Leader, nil
	})
}

func memberNames(client *clientv3.Client) map[uint64]string {
	answer := insist("list the members", func(ctx context.Context) (*clientv3.MemberListResponse, error) {
		return client.MemberList(ctx)
	})
	names := map[uint64]string{}
	for _, member := range answer.Members {
		names[member.ID] = member.Name
	}
	return names
}

func main() {
	leaseCount := flag.Int("leases", 2000, "how many leases to keep")
	isWatching := flag.Bool("watch", false, "also write, watch and compact")
	seed := flag.Uint64("seed", 0, "decides what is written")
	flag.Parse()
	log.SetFlags(log.Ltime | log.Lmsgprefix)
	log.SetPrefix("FAULT: ")

	// Renewals and events share the connections of one client. The other client makes the single calls.
	streams, calls := connect(), connect()
	names := memberNames(calls)
	leases := keepLeases(streams, calls, *leaseCount)
	var changes *traffic
	if *isWatching {
		changes = startTraffic(streams, calls, *seed)
	}
	for input := bufio.NewScanner(os.Stdin); input.Scan(); {
		found := report{Checked: leases.check()}
		if changes != nil {
			found.Checked += "; " + changes.check()
			found.Watches = names[changes.watches.member.Load()]
		}
		found.Leader, found.Renewals = names[leader(calls)], names[leases.member.Load()]
		line, err := json.Marshal(found)
		if err != nil {
			log.Fatal(err)
		}
		fmt.Printf("%s\n", line)
	}
}
