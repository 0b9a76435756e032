// A member of an etcd 3.6 cluster, for the comparison of answers: Debian and conda-forge only have etcd 3.4.
//
// It takes the flags of etcd's package embed. Of the flags that hold lists, only the four for the URLs of
// clients and peers have an effect.
package main

import (
	"flag"
	"fmt"
	"log"
	"os"
	"os/signal"
	"syscall"

	"go.etcd.io/etcd/api/v3/version"
	"go.etcd.io/etcd/pkg/v3/flags"
	"go.etcd.io/etcd/server/v3/embed"
)

func main() {
	config := embed.NewConfig()
	config.AddFlags(flag.CommandLine)
	state := flag.String("initial-cluster-state", embed.ClusterStateFlagNew, "new or existing")
	tellsVersion := flag.Bool("version", false, "print the version of etcd, and exit")
	flag.Parse()
	if *tellsVersion {
		fmt.Println("etcd Version:", version.Version)
		return
	}
	config.ClusterState = *state
	config.ListenClientUrls = flags.UniqueURLsFromFlag(flag.CommandLine, "listen-client-urls")
	config.AdvertiseClientUrls = flags.UniqueURLsFromFlag(flag.CommandLine, "advertise-client-urls")
	config.ListenPeerUrls = flags.UniqueURLsFromFlag(flag.CommandLine, "listen-peer-urls")
	config.AdvertisePeerUrls = flags.UniqueURLsFromFlag(flag.CommandLine, "initial-advertise-peer-urls")

	stop := make(chan os.Signal, 1)
	signal.Notify(stop, os.Interrupt, syscall.SIGTERM)
	member, err := embed.StartEtcd(config)
	if err != nil {
		log.Fatal(err)
	}
	select {
	case <-stop:
		member.Close()
	case err := <-member.Err():
		log.Fatal(err)
	}
}
