// A log for HashiCorp's raft that stands in for raft-wal, which Debian lacks: one write and one fdatasync for a batch,
// into allocated space. It has no checksums and cannot be opened again, so it does less than a real one.

package main

import (
	"encoding/binary"
	"os"
	"sync"
	"syscall"

	"github.com/hashicorp/raft"
)

const allocationBytes = 64 << 20

type fileLog struct {
	file           *os.File
	batch          []byte
	allocatedBytes int64
	// Guards `ends`, in which entry n lies from ends[n-1] to ends[n]. Only one goroutine writes.
	lock sync.Mutex
	ends []int64
}

func openLog(directory string) raft.LogStore {
	return &fileLog{file: must(os.Create(directory + "/log")), ends: []int64{0}}
}

func (store *fileLog) FirstIndex() (uint64, error)    { return 1, nil }
func (store *fileLog) LastIndex() (uint64, error)     { return uint64(len(store.getEnds()) - 1), nil }
func (store *fileLog) StoreLog(entry *raft.Log) error { return store.StoreLogs([]*raft.Log{entry}) }

func (store *fileLog) StoreLogs(entries []*raft.Log) error {
	ends, batch, descriptor := store.getEnds(), store.batch[:0], int(store.file.Fd())
	start := ends[len(ends)-1]
	for _, entry := range entries {
		batch = binary.LittleEndian.AppendUint64(batch, entry.Term)
		batch = append(append(batch, byte(entry.Type)), entry.Data...)
		ends = append(ends, start+int64(len(batch)))
	}
	for ; store.allocatedBytes < ends[len(ends)-1]; store.allocatedBytes += allocationBytes {
		check(syscall.Fallocate(descriptor, 0, store.allocatedBytes, allocationBytes))
	}
	must(store.file.WriteAt(batch, start))
	store.batch = batch
	store.setEnds(ends)
	return syscall.Fdatasync(descriptor)
}

func (store *fileLog) GetLog(index uint64, entry *raft.Log) error {
	ends := store.getEnds()
	if index == 0 || index >= uint64(len(ends)) {
		return raft.ErrLogNotFound
	}
	record := make([]byte, ends[index]-ends[index-1])
	must(store.file.ReadAt(record, ends[index-1]))
	term := binary.LittleEndian.Uint64(record)
	*entry = raft.Log{Index: index, Term: term, Type: raft.LogType(record[8]), Data: record[9:]}
	return nil
}

// Without snapshots, only the end of the log is ever deleted.
func (store *fileLog) DeleteRange(first, _ uint64) error {
	store.setEnds(store.getEnds()[:first:first])
	return nil
}

func (store *fileLog) getEnds() []int64 {
	store.lock.Lock()
	defer store.lock.Unlock()
	return store.ends
}

func (store *fileLog) setEnds(ends []int64) {
	store.lock.Lock()
	defer store.lock.Unlock()
	store.ends = ends
}
