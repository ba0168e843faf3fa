// HashiCorp's raft with its largest batches, a cache of the log and no snapshots.
// It is built together with one file that defines `openLog`.

package main

import (
	"errors"
	"io"
	"math"
	"os"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"
)

func open(self int, directory string, endpoints []string) node {
	config := raft.DefaultConfig()
	config.LocalID = raft.ServerID(endpoints[self])
	config.LogLevel = "ERROR"
	config.MaxAppendEntries = 1024
	config.SnapshotThreshold = math.MaxUint64
	var members raft.Configuration
	for _, endpoint := range endpoints {
		server := raft.Server{ID: raft.ServerID(endpoint), Address: raft.ServerAddress(endpoint)}
		members.Servers = append(members.Servers, server)
	}
	logs := must(raft.NewLogCache(1<<16, openLog(directory)))
	votes, snapshots := raft.NewInmemStore(), raft.NewDiscardSnapshotStore()
	transport := must(raft.NewTCPTransport(endpoints[self], nil, 3, 10*time.Second, os.Stderr))
	check(raft.BootstrapCluster(config, logs, votes, snapshots, transport, members))
	machine := &countingMachine{}
	replica := must(raft.NewRaft(config, machine, logs, votes, snapshots, transport))
	return node{
		write:        func(_ int, data []byte) error { return replica.Apply(data, 0).Error() },
		isLeader:     func() bool { return replica.State() == raft.Leader },
		appliedCount: machine.count.Load,
	}
}

type countingMachine struct{ count atomic.Int64 }

var errNoSnapshots = errors.New("the benchmark takes no snapshots")

func (*countingMachine) Snapshot() (raft.FSMSnapshot, error) { return nil, errNoSnapshots }
func (*countingMachine) Restore(io.ReadCloser) error         { return errNoSnapshots }

func (machine *countingMachine) Apply(*raft.Log) any {
	machine.count.Add(1)
	return nil
}
