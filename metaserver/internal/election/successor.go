package election

import (
	"context"
	"errors"
	"slices"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/ashlar-storage/ashlar/metaserver/internal/etcdclient"
)

// errCandidateChanged means that a candidate's key was written or deleted since it was read.
var errCandidateChanged = errors.New("election: the candidates have changed")

// PutNext makes a standby the successor of a term. It deletes the keys of the standbys before it, which then join again.
// It fails if the term has ended, or if the standby's key has changed since next was read.
func (e *Election) PutNext(ctx context.Context, t *Term, next Candidate) error {
	txn := etcdclient.Txn{If: []clientv3.Cmp{
		clientv3.Compare(clientv3.CreateRevision(t.key), "=", t.Revision()),
		clientv3.Compare(clientv3.ModRevision(next.key), "=", next.Revision),
	}}
	var moved []Candidate
	for _, c := range e.Candidates() {
		if c.key == next.key {
			break
		}
		if c.key != t.key {
			txn.Then = append(txn.Then, clientv3.OpDelete(c.key))
			moved = append(moved, c)
		}
	}
	e.mu.Lock()
	e.mu.rejoining, e.mu.moved = moved, time.Now()
	e.mu.Unlock()

	r, _, err := e.o.Etcd.Commit(ctx, txn)
	if err == nil && !r.Succeeded {
		return errCandidateChanged
	}
	return err
}

// withRejoiningLocked appends the standbys that this term has just moved back. They are not down, and have as long to join again
// as a lease lasts.
func (e *Election) withRejoiningLocked(all []Candidate) []Candidate {
	if !e.leading.Load() || len(all) == 0 || time.Since(e.mu.moved) > e.o.TTL {
		return all
	}
	for _, moved := range e.mu.rejoining {
		if !slices.ContainsFunc(all, func(c Candidate) bool { return c.Address == moved.Address }) {
			all = append(all, moved)
		}
	}
	return all
}
