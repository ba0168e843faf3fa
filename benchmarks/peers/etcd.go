// etcd, embedded, so that its callers are in the leader's process and pay for no client and no gRPC.
// Each caller puts a key of its own. Unlike the other candidates, etcd also stores what it applies.

package main

import (
	"context"
	"fmt"
	"net/url"
	"strconv"
	"strings"

	"go.etcd.io/etcd/embed"
	"go.etcd.io/etcd/etcdserver/etcdserverpb"
)

func open(self int, directory string, endpoints []string) node {
	var members []string
	for at, endpoint := range endpoints {
		members = append(members, fmt.Sprintf("%d=http://%s", at, endpoint))
	}
	config := embed.NewConfig()
	config.Name, config.Dir = strconv.Itoa(self), directory
	config.InitialCluster = strings.Join(members, ",")
	config.LPUrls = []url.URL{{Scheme: "http", Host: endpoints[self]}}
	config.APUrls = config.LPUrls
	config.LCUrls, config.ACUrls = nil, nil
	config.Logger, config.LogLevel = "zap", "error"
	config.QuotaBackendBytes = 8 << 30
	config.SnapshotCount = 1 << 40
	config.BackendBatchLimit = 100_000
	config.ExperimentalBackendFreelistType = "map"
	server := must(embed.StartEtcd(config)).Server
	<-server.ReadyNotify()
	return node{
		write: func(caller int, data []byte) error {
			put := etcdserverpb.PutRequest{Key: []byte(strconv.Itoa(caller)), Value: data}
			_, err := server.Put(context.Background(), &put)
			return err
		},
		isLeader:     func() bool { return server.Leader() == server.ID() },
		appliedCount: func() int64 { return server.KV().Rev() },
	}
}
