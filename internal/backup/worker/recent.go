package worker

import (
	"slices"
	"sync"

	"github.com/ashlar-storage/ashlar/internal/backup/repository"
)

// recentMax is the number of slices whose results are remembered. Only those that have a place can be undelivered at a failover.
const recentMax = 4 * (longMax + spareMax)

// sliceKey identifies a slice of a backup. A backup id is never reused.
type sliceKey struct {
	repository string
	backup     repository.Ref
	plan       string
	slice      uint32
}

type sliceResult struct {
	key    sliceKey
	result []byte
}

// recentSlices has the results of the last slices of backups. Claims end with a failover, so the next metaserver ignores
// a result that was waiting for it, and assigns the slice again. Its objects are still there: no prune removes those of a
// backup that can still be finished.
type recentSlices struct {
	mu struct {
		sync.Mutex
		results []sliceResult
	}
}

// do returns the remembered result of a slice, or else calls upload.
func (r *recentSlices) do(key sliceKey, upload func() ([]byte, error)) ([]byte, error) {
	r.mu.Lock()
	known := slices.Clone(r.mu.results)
	r.mu.Unlock()
	if i := slices.IndexFunc(known, func(s sliceResult) bool { return s.key == key }); i >= 0 {
		return known[i].result, nil
	}
	result, err := upload()
	if err != nil {
		return nil, err
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.mu.results = append(r.mu.results[max(len(r.mu.results)+1-recentMax, 0):], sliceResult{key, result})
	return result, nil
}
