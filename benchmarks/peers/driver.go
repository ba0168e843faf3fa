// What the peers in Go share: the closed loop of callers, and the protocol of ../support/peer-cluster.ts.
// It is built together with one file that defines `open`.

package main

import (
	"bufio"
	"encoding/json"
	"fmt"
	"log"
	"math"
	"math/rand"
	"os"
	"runtime/debug"
	"strconv"
	"sync/atomic"
	"syscall"
	"time"
)

type node struct {
	// Returns when a quorum has synced the write and this node has applied it.
	write        func(caller int, data []byte) error
	isLeader     func() bool
	appliedCount func() int64
}

const timedCallersMax = 64

var (
	wantedCallers, callerCount, completedCount, failedCount atomic.Int64
	latencies                                               [1024]atomic.Int64
	started                                                 = time.Now()
)

func main() {
	// Memory is plentiful, and processor time is not.
	debug.SetGCPercent(400)
	self := open(must(strconv.Atoi(os.Args[1])), os.Args[2], os.Args[3:])
	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		var inFlight, bytes int
		if _, err := fmt.Sscanf(lines.Text(), "load %d %d", &inFlight, &bytes); err == nil {
			data := make([]byte, bytes)
			rand.Read(data)
			wantedCallers.Store(int64(inFlight))
			callerCount.Add(int64(inFlight))
			stride := (inFlight + timedCallersMax - 1) / timedCallersMax
			for caller := 0; caller < inFlight; caller++ {
				go callOn(self, caller, data, caller%stride == 0)
			}
		}
		printReading(self)
	}
}

func callOn(self node, caller int, data []byte, isTimed bool) {
	defer callerCount.Add(-1)
	for wantedCallers.Load() > 0 {
		var since time.Time
		if isTimed {
			since = time.Now()
		}
		if self.write(caller, data) != nil {
			failedCount.Add(1)
			time.Sleep(20 * time.Millisecond)
			continue
		}
		completedCount.Add(1)
		if isTimed {
			micros := math.Max(1, float64(time.Since(since).Microseconds()))
			latencies[int(math.Min(1023, 32*math.Log2(micros)))].Add(1)
		}
	}
}

func printReading(self node) {
	var usage syscall.Rusage
	check(syscall.Getrusage(syscall.RUSAGE_SELF, &usage))
	taken := make([]int64, len(latencies))
	for at := range taken {
		taken[at] = latencies[at].Swap(0)
	}
	check(json.NewEncoder(os.Stdout).Encode(map[string]any{
		"isLeader":       self.isLeader(),
		"isLoaded":       callerCount.Load() > 0,
		"appliedCount":   self.appliedCount(),
		"atMs":           time.Since(started).Seconds() * 1000,
		"cpuMicros":      (usage.Utime.Nano() + usage.Stime.Nano()) / 1000,
		"completedCount": completedCount.Load(),
		"failures":       map[string]int64{"failed": failedCount.Load()},
		"latencies":      taken,
	}))
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func must[T any](value T, err error) T {
	check(err)
	return value
}
