package probe

import (
	"context"
	"sync"
	"time"

	"github.com/ashlar-storage/ashlar/internal/base/wait"
)

// A leader's heartbeats are small, so it can keep its role on a network that no longer carries its work. It should then
// make way for another machine.

const (
	// calmPause is the time between two rounds of probes, and suspectPause that after a round that found the machine isolated.
	calmPause, suspectPause = 5 * time.Second, 500 * time.Millisecond
	// isolatedRounds is the number of consecutive rounds that must find the machine isolated.
	isolatedRounds = 2
	// stayFor is how long a leader that has never had a working majority stays. Otherwise a network that is bad everywhere
	// would cause a series of elections.
	stayFor = time.Minute
)

// AwaitIsolation returns nil when the links from this machine to a majority of its group lose large packets, and ctx's error
// when that is done. others returns the addresses of the rest of the group while this machine leads it, and none otherwise.
// A group of two is never isolated, because either machine may be at fault.
func AwaitIsolation(ctx context.Context, dial Dial, others func() []string) error {
	var staysUntil time.Time
	rounds, leading := 0, false
	for {
		addresses := others()
		if !leading {
			staysUntil = time.Now().Add(stayFor)
		}
		leading = len(addresses) >= 2
		pause := calmPause
		switch {
		case !leading:
			rounds = 0
		case isolated(runAll(ctx, dial, addresses)):
			rounds++
			pause = suspectPause
		default:
			rounds = 0
			staysUntil = time.Time{}
		}
		if rounds >= isolatedRounds && time.Now().After(staysUntil) {
			return ctx.Err()
		}
		if err := wait.Sleep(ctx, pause); err != nil {
			return err
		}
	}
}

func runAll(ctx context.Context, dial Dial, addresses []string) []Result {
	results := make([]Result, len(addresses))
	var wg sync.WaitGroup
	for i, address := range addresses {
		wg.Go(func() { results[i] = Run(ctx, dial, address).Result })
	}
	wg.Wait()
	return results
}

// isolated reports whether this machine lacks a majority because large packets are lost, and the others could form one without
// it. A slow link counts as working, because it may just be full.
func isolated(others []Result) bool {
	majority := (len(others)+1)/2 + 1
	working, running, lost := 1, 0, false
	for _, r := range others {
		lost = lost || r == SmallOnly
		if r != SmallOnly && r != Silent {
			working++
		}
		if r.Listens() {
			running++
		}
	}
	return lost && working < majority && running >= majority
}
