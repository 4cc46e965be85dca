package metabackup

import (
	"context"
	"crypto/rand"
	"encoding/binary"
	"fmt"
	"strings"
	"time"

	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// History detects metadata that is older than the cluster, which happens when etcd is restored from a backup or from a
// copy of its files. Chunkservers, gateways and hosts have then seen numbers that the metadata lacks, and a metaserver
// that continued from it would issue them again.
//
// Invariants:
//
//  1. Each term of the active metaserver has a record with a random nonce and the last transaction before the term.
//  2. A mark names a term and one of its committed transactions. Nodes receive the newest mark with each response and
//     send it with each call. A mark that does not match the metadata is therefore from a history that etcd has lost.
//  3. Such a mark ends the term, but only after the record "unsettled" has been written under the fence. A deposed
//     metaserver also sees newer marks, but cannot write that record.
//  4. A term that finds "unsettled" recovers before it serves: it raises all numbers that nodes may have seen, and then
//     deletes the record. Recovering again after a crash raises the numbers again, which is harmless.
//
// A history that was lost within a second of its last mark is not detected. For this case, two numbers increase with
// each term: the least epoch number, which follows the wall clock, and the early numbers.

// historyTable holds the records of History.
const historyTable = "history"

// The keys in historyTable. The key of a term is termPrefix and its number.
const (
	termPrefix = "term-"
	numbersKey = "numbers"
	// recoveryKey is the key of a PendingRecovery.
	recoveryKey = "unsettled"
)

const (
	// termsMax is the number of terms whose records are kept. Marks of earlier terms are not checked.
	termsMax = 1000
	// revisionStep is the minimum increase of the election revision after stale metadata was detected.
	revisionStep = 1 << 26
	// ticks is the increase of Least per second, and termTicks its increase per term. A path that gets fewer epochs
	// than that never uses the numbers of a later term, even in a lost history of which no node has seen a mark. The
	// range lasts for 50 years and 250,000 terms.
	ticks, termTicks = 16, 1 << 15
	// recoveriesMax limits how often stale metadata may be detected within recoveriesWindow. More than that means that
	// a second etcd is in use.
	recoveriesMax, recoveriesWindow = 8, 10 * time.Minute
)

// epochZero is the origin of Least's clock.
var epochZero = time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)

// termRecord is the record of one term.
type termRecord struct {
	Number uint64 `json:"number"`
	Nonce  uint64 `json:"nonce"`
	// After is the last transaction before the term.
	After uint64 `json:"after"`
}

// numbersRecord holds the numbers that nodes compare.
type numbersRecord struct {
	// Base is added to the revision of the election.
	Base  int64  `json:"base"`
	Least uint64 `json:"least"`
	// Since is the first term after the last detected restore. Marks of earlier terms reveal nothing new.
	Since uint64 `json:"since,omitempty"`
	// RecoveredUnixMs are the most recent times at which stale metadata was detected, at most recoveriesMax.
	RecoveredUnixMs []int64 `json:"settled_unix_ms,omitempty"`
	// Etcd is the cluster id of the built-in etcd in the last term, or 0.
	Etcd uint64 `json:"etcd,omitempty"`
}

// PendingRecovery records that the metadata may be older than the cluster, so the next term must recover.
type PendingRecovery struct {
	Cause string `json:"cause"`
	// Revision and Term are the highest values that any node is known to have seen.
	Revision int64  `json:"revision,omitempty"`
	Term     uint64 `json:"term,omitempty"`
	// Raised is set once History has raised its own numbers for this recovery.
	Raised bool `json:"raised,omitempty"`
}

// SplitBrainError reports that stale metadata was detected too often.
type SplitBrainError struct{}

func (*SplitBrainError) Error() string {
	return fmt.Sprintf("the metadata in etcd was found to be older than the cluster %d times within %v: two etcds seem to be in use for this cluster. "+
		"Correct the etcd setting of the metaservers, and stop the etcd that should not be used", recoveriesMax, recoveriesWindow)
}

// StaleError ends a term because the metadata is older than the cluster.
type StaleError struct{ Cause string }

func (e *StaleError) Error() string {
	return "the metadata in etcd is older than the cluster, as after a restore: " + e.Cause
}

// History is the history of the metadata as one term sees it. It is safe for concurrent use.
type History struct {
	store *metastore.Store
	now   func() time.Time
	// cluster is the id of the cluster. Marks contain it, so those of other clusters are ignored.
	cluster [16]byte
	terms   map[uint64]termRecord
	own     termRecord
	numbers numbersRecord
	// recovery is nil unless the metadata is suspected to be older than the cluster.
	recovery *PendingRecovery
}

// OpenHistory records the start of a term. It must be the term's first write.
func OpenHistory(ctx context.Context, s *metastore.Store, now func() time.Time) (*History, error) {
	h := &History{store: s, now: now, terms: map[uint64]termRecord{}}
	if err := h.load(ctx); err != nil {
		return nil, err
	}
	h.own.After = s.Txn()
	var nonce [8]byte
	_, _ = rand.Read(nonce[:]) // never fails
	h.own.Nonce = binary.LittleEndian.Uint64(nonce[:])
	for n := range h.terms {
		h.own.Number = max(h.own.Number, n)
	}
	h.own.Number++
	var b metastore.Batch
	if h.recovery != nil && !h.recovery.Raised {
		if err := h.raise(); err != nil {
			return nil, err
		}
		h.recovery.Raised = true
		b.Put(historyTable, recoveryKey, h.recovery)
	}
	h.numbers.Least = max(h.numbers.Least+ticks, uint64(max(now().Sub(epochZero), 0)/(time.Second/ticks))+h.own.Number*termTicks)
	b.Put(historyTable, termKey(h.own.Number), h.own)
	b.Put(historyTable, numbersKey, h.numbers)
	for n := range h.terms {
		if n+termsMax <= h.own.Number && b.Len() < metastore.BatchMax {
			delete(h.terms, n)
			b.Delete(historyTable, termKey(n))
		}
	}
	h.terms[h.own.Number] = h.own
	return h, s.Commit(ctx, &b)
}

func (h *History) load(ctx context.Context) error {
	return h.store.Load(ctx, historyTable, func(key string, rec []byte) error {
		switch {
		case key == numbersKey:
			return metastore.Decode(rec, &h.numbers)
		case key == recoveryKey:
			h.recovery = &PendingRecovery{}
			return metastore.Decode(rec, h.recovery)
		case strings.HasPrefix(key, termPrefix):
			var t termRecord
			if err := metastore.Decode(rec, &t); err != nil {
				return err
			}
			h.terms[t.Number] = t
		}
		return nil
	})
}

// raise raises the numbers of this term above all that nodes may have seen.
func (h *History) raise() error {
	now := h.now()
	var recent []int64
	for _, at := range h.numbers.RecoveredUnixMs {
		if d := now.Sub(time.UnixMilli(at)); d >= 0 && d < recoveriesWindow {
			recent = append(recent, at)
		}
	}
	if len(recent) >= recoveriesMax {
		return &SplitBrainError{}
	}
	h.numbers.RecoveredUnixMs = append(recent, now.UnixMilli())
	h.own.Number = max(h.own.Number, h.recovery.Term+1)
	h.numbers.Since = h.own.Number
	h.numbers.Base = max(h.numbers.Base, h.recovery.Revision-h.store.Revision()) + revisionStep
	return nil
}

func termKey(n uint64) string { return fmt.Sprintf("%s%016x", termPrefix, n) }

// Number returns the number of the term.
func (h *History) Number() uint64 { return h.own.Number }

// Revision returns the election revision that nodes compare. It increases with each term, even across a restore of
// etcd.
func (h *History) Revision() int64 { return h.store.Revision() + h.numbers.Base }

// LeastEpoch returns the lowest number that an epoch of this term may have.
func (h *History) LeastEpoch() uint64 { return h.numbers.Least }

// Above returns a number above all those issued before this term, in any history that nodes have reported. This holds
// only for the counters that recovery raises to it.
func (h *History) Above() uint64 { return h.own.Number << layout.EraShift }

// Restored reports whether the metadata was ever found to be older than the cluster.
func (h *History) Restored() bool { return h.numbers.Since > 0 }

// RestoredBelow returns the lowest id of a volume or copyset that was created after the last restore, or 0 if there was
// no restore.
func (h *History) RestoredBelow() uint64 { return h.numbers.Since << layout.EraShift }

// RecoveryCause returns the reason why this term must recover from a restore, or "" if it need not.
func (h *History) RecoveryCause() string {
	if h.recovery == nil {
		return ""
	}
	return h.recovery.Cause
}

// SetCluster sets the cluster id. It must be called once, before marks are issued or checked.
func (h *History) SetCluster(id [16]byte) { h.cluster = id }

// FinishRecovery records that all components have recovered.
func (h *History) FinishRecovery(ctx context.Context) error {
	var b metastore.Batch
	b.Delete(historyTable, recoveryKey)
	return h.store.Commit(ctx, &b)
}

// markBytes is the size of a mark: the id of the cluster, number and nonce of the term, and the transaction, little endian.
const markBytes = 40

// Mark returns the newest mark.
func (h *History) Mark() []byte {
	le := binary.LittleEndian
	b := append(make([]byte, 0, markBytes), h.cluster[:]...)
	return le.AppendUint64(le.AppendUint64(le.AppendUint64(b, h.own.Number), h.own.Nonce), h.store.Txn())
}

// Ours reports whether a mark belongs to this cluster.
func (h *History) Ours(mark []byte) bool {
	return len(mark) == markBytes && [16]byte(mark[:16]) == h.cluster
}

// Check verifies what a node of this cluster has seen: a mark, which may be empty, and the highest election revision. A
// *StaleError means that the metadata is older than that. The term is then over, and the next one recovers.
func (h *History) Check(ctx context.Context, mark []byte, revision int64) error {
	cause, term := h.judge(mark)
	if revision > h.Revision() {
		cause = fmt.Sprintf("election revision %d was seen, but the current one is %d", revision, h.Revision())
	}
	if cause == "" {
		return nil
	}
	return h.lost(ctx, PendingRecovery{Cause: cause, Revision: revision, Term: term})
}

// CheckAccess verifies an access generation that a copyset has seen. A generation is stored before copysets are
// notified, so one above the stored generation shows that the metadata is stale.
func (h *History) CheckAccess(ctx context.Context, v layout.VolumeID, seen, recorded layout.AccessGeneration) error {
	if seen <= recorded {
		return nil
	}
	return h.lost(ctx, PendingRecovery{Cause: fmt.Sprintf("access generation %d of volume %d was seen, but the stored one is %d", seen, v, recorded)})
}

// CheckEtcd records the cluster id of the built-in etcd. Another id than in the last term means that etcd was forced
// into a new cluster. The nodes with the marks of the lost history may be down together with the lost members, so that
// alone is a *StaleError. It must be called before the term serves.
func (h *History) CheckEtcd(ctx context.Context, id uint64) error {
	if id == h.numbers.Etcd {
		return nil
	}
	const cause = "etcd was forced into a new cluster"
	forced := h.numbers.Etcd != 0 && h.recovery == nil
	h.numbers.Etcd = id
	var b metastore.Batch
	b.Put(historyTable, numbersKey, h.numbers)
	if forced {
		b.Put(historyTable, recoveryKey, PendingRecovery{Cause: cause, Term: h.own.Number})
	}
	if err := h.store.Commit(ctx, &b); err != nil || !forced {
		return err
	}
	return &StaleError{Cause: cause}
}

// lost makes the next term recover, and returns a *StaleError.
func (h *History) lost(ctx context.Context, u PendingRecovery) error {
	var b metastore.Batch
	b.Put(historyTable, recoveryKey, u)
	if err := h.store.Commit(ctx, &b); err != nil {
		return err // ErrFenced: another metaserver was elected and now owns the metadata
	}
	return &StaleError{Cause: u.Cause}
}

// judge returns the reason why a mark does not match the metadata, and the mark's term. The reason is empty if the mark
// matches or is inconclusive.
func (h *History) judge(mark []byte) (string, uint64) {
	if !h.Ours(mark) {
		return "", 0
	}
	le := binary.LittleEndian
	number := le.Uint64(mark[16:])
	nonce := le.Uint64(mark[24:])
	txn := le.Uint64(mark[32:])
	t, known := h.terms[number]
	last := h.store.Txn()
	if next, followed := h.terms[number+1]; followed {
		last = next.After
	}
	switch {
	case number < h.numbers.Since:
	case number > h.own.Number:
		return fmt.Sprintf("term %d was seen, but the current one is %d", number, h.own.Number), number
	case !known:
	case t.Nonce != nonce:
		return fmt.Sprintf("another term %d was seen", number), number
	case txn > last:
		return fmt.Sprintf("transaction %d of term %d was seen, but the last stored one is %d", txn, number, last), number
	}
	return "", 0
}
