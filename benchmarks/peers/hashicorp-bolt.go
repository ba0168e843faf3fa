// The log store that Debian has for HashiCorp's raft. BoltDB syncs twice for a batch.

package main

import (
	"github.com/hashicorp/raft"
	raftboltdb "github.com/hashicorp/raft-boltdb"
)

func openLog(directory string) raft.LogStore {
	return must(raftboltdb.NewBoltStore(directory + "/log"))
}
