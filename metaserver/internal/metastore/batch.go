package metastore

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/ashlar-storage/ashlar/internal/base/changed"
	"github.com/ashlar-storage/ashlar/metaserver/internal/etcdclient"
)

// Batch is a set of changes that take effect atomically. The zero value is empty.
type Batch struct {
	ops   []change
	bytes int
	err   error
}

type change struct {
	key    string
	record []byte // nil: delete
	table  bool   // delete all records whose keys begin with key
	// restated means that the record has the meaning of the one that it replaces.
	restated bool
}

// Put stores v, encoded by Encode, under key in table.
func (b *Batch) Put(table, key string, v any) {
	rec, err := Encode(v)
	if err != nil && b.err == nil {
		b.err = fmt.Errorf("metastore: %s/%s: %w", table, key, err)
	}
	b.ops = append(b.ops, change{key: table + "/" + key, record: rec})
	b.bytes += len(table) + len(key) + len(rec)
}

// Delete removes the record under key in table, if there is one.
func (b *Batch) Delete(table, key string) {
	b.ops = append(b.ops, change{key: table + "/" + key})
	b.bytes += len(table) + len(key)
}

// DeleteAll removes the records of table whose keys begin with prefix.
func (b *Batch) DeleteAll(table, prefix string) {
	b.ops = append(b.ops, change{key: table + "/" + prefix, table: true})
	b.bytes += len(table) + len(prefix)
}

// SetFormat stores the format version of the metadata.
func (b *Batch) SetFormat(version int) {
	b.ops = append(b.ops, change{key: formatKey, record: strconv.AppendInt(nil, int64(version), 10)})
}

// Len is the number of changes; at most BatchMax can be committed together.
func (b *Batch) Len() int { return len(b.ops) }

// Bytes is the size of the changes. A caller that can split its changes should start another batch at BytesMax.
func (b *Batch) Bytes() int { return b.bytes }

// Final reports whether err makes the Store unusable, in which case the metaserver must step down.
func Final(err error) bool { return errors.Is(err, ErrFenced) || errors.Is(err, ErrUnknown) }

// Commit writes a batch. Once the transaction is sent, Commit waits for the outcome even if ctx is done, because an
// unknown outcome is worse than a late one.
//
// After ErrFenced or ErrUnknown the Store is unusable. A *RefusedError means that etcd rejected this change, and the
// Store remains usable. ErrAlreadyApplied means that ctx names a call (see WithRequest) that has already made its
// change. An *apierr.Error means that the audit log accepts no entry from this caller.
func (s *Store) Commit(ctx context.Context, b *Batch) error {
	switch {
	case b.err != nil:
		return b.err
	case len(b.ops) == 0:
		return nil
	case len(b.ops) > BatchMax:
		return fmt.Errorf("metastore: a batch of %d changes exceeds the limit of %d", len(b.ops), BatchMax)
	}
	return s.write(ctx, b)
}

// write is Commit for a batch that is well formed, or empty.
func (s *Store) write(ctx context.Context, b *Batch) error {
	select {
	case <-s.turn:
	case <-ctx.Done():
		return ctx.Err()
	}
	defer func() { s.turn <- struct{}{} }()
	if s.dead != nil {
		return s.dead
	}
	a, _ := ctx.Value(requestKey{}).(*attempt)
	named := a != nil && a.Name != "" && !a.made
	if named && s.Applied(a.Request) {
		return ErrAlreadyApplied
	}
	with, done, err := s.Audit.join(ctx, b)
	if err != nil {
		return err
	}
	ctx = context.WithoutCancel(ctx)
	if named {
		err = s.commitFirst(ctx, with, a)
	} else {
		err = s.commit(ctx, with)
	}
	done(err)
	if err == nil {
		s.count(b) // an audit entry alone must not trigger an automatic backup, which would be newer than the backup that the entry describes
	}
	if Final(err) {
		s.dead = err
		if s.o.Dead != nil {
			s.o.Dead(err)
		}
	}
	return err
}

// commitFirst is commit for the first change of a call. It writes the call's name with the change.
func (s *Store) commitFirst(ctx context.Context, b *Batch, a *attempt) error {
	place, rec := s.requests.next, requestRecord{Name: a.Name, Digest: a.Digest, Txn: s.txn.Load() + 1}
	with := Batch{ops: slices.Clone(b.ops)}
	with.Put(requestTable, requestPlace(place), rec)
	if with.err != nil {
		return with.err
	}
	if err := s.commit(ctx, &with); err != nil {
		return err
	}
	s.requests.set(place, rec)
	a.made = true
	return nil
}

// transaction is a batch that was sent to etcd.
type transaction struct {
	s    *Store
	then []clientv3.Op
	// doubt is set if an attempt got no response, so it may have taken effect or may do so later.
	doubt bool
	// heard is the time of etcd's last response.
	heard time.Time
}

// commit retries a transaction until its outcome is known, the term is over, or etcd has not responded for
// Options.Timeout. The caller holds the turn.
func (s *Store) commit(ctx context.Context, b *Batch) error {
	tracker := changed.Of(ctx)
	t := &transaction{s: s, then: s.thenOf(b, tracker != nil), heard: time.Now()}
	var wg sync.WaitGroup
	defer wg.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	wg.Go(func() { s.cancelAtEnd(ctx, cancel) })
	for {
		if !s.o.Valid() {
			// Not ErrUnknown, even if an attempt was already sent: the caller steps down in either case.
			return ErrFenced
		}
		r, err := t.try(ctx, 1, t.then...)
		switch {
		case err == nil && t.has(r, 2): // the empty transaction of resolve took effect after all
			s.txn.Add(2)
			t.doubt = false
			continue
		case err == nil:
			tracker.Note(b.differs(r))
			return t.outcome(r)
		case etcdclient.Refused(err) && !t.doubt:
			return s.refused(err)
		case etcdclient.Refused(err):
			if settled, err := t.resolve(ctx, err); settled {
				tracker.Note(err == nil)
				return err
			}
		default:
			t.doubt = true
		}
		if time.Since(t.heard) >= s.o.Timeout {
			return fmt.Errorf("%w: %w", ErrUnknown, err)
		}
		time.Sleep(attemptPause)
	}
}

// cancelAtEnd calls cancel when the term ends, because its end has to wait for the transaction. It also returns when ctx
// is done.
func (s *Store) cancelAtEnd(ctx context.Context, cancel context.CancelFunc) {
	tick := time.NewTicker(attemptPause)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}
		if !s.o.Valid() {
			cancel()
		}
	}
}

// try sends a transaction that advances the transaction number by step. If its conditions fail, the response contains
// the election key and the stored transaction number.
func (t *transaction) try(ctx context.Context, step uint64, then ...clientv3.Op) (*clientv3.TxnResponse, error) {
	s, last := t.s, t.s.txn.Load()
	ctx, cancel := context.WithDeadline(ctx, t.heard.Add(s.o.Timeout))
	defer cancel()
	r, retried, err := s.o.Etcd.Commit(ctx, etcdclient.Txn{
		If:   []clientv3.Cmp{s.fence(), clientv3.Compare(clientv3.Value(s.key(txnKey)), "=", strconv.FormatUint(last, 10))},
		Then: append([]clientv3.Op{clientv3.OpPut(s.key(txnKey), strconv.FormatUint(last+step, 10))}, then...),
		Else: []clientv3.Op{clientv3.OpGet(s.o.ElectionKey), clientv3.OpGet(s.key(txnKey))},
	})
	t.doubt = t.doubt || retried
	return r, err
}

// outcome returns nil if the response shows that the transaction took effect, and ErrFenced otherwise.
func (t *transaction) outcome(r *clientv3.TxnResponse) error {
	if r.Succeeded || t.doubt && t.has(r, 1) {
		t.s.txn.Add(1)
		t.s.problem.Store(nil)
		return nil
	}
	return ErrFenced
}

// resolve determines the outcome of a transaction that etcd rejects while an earlier attempt may still be in flight. It
// sends an empty transaction with a later number, after which no attempt can take effect. It returns false if the empty
// transaction fails too.
func (t *transaction) resolve(ctx context.Context, refusal error) (bool, error) {
	r, err := t.try(ctx, 2)
	switch {
	case err == nil && (r.Succeeded || t.has(r, 2)):
		t.s.txn.Add(2)
		return true, t.s.refused(refusal)
	case err == nil:
		return true, t.outcome(r)
	case etcdclient.Refused(err):
		t.heard = time.Now()
		_ = t.s.refused(err) // keeps the reason for Problem
	}
	return false, nil
}

// has reports whether a transaction failed because an earlier attempt had already advanced the transaction number by
// step.
func (t *transaction) has(r *clientv3.TxnResponse, step uint64) bool {
	if r.Succeeded {
		return false
	}
	kvs := r.Responses[0].GetResponseRange().GetKvs()
	return len(kvs) == 1 && kvs[0].CreateRevision == t.s.o.Revision && value(r, 1) == strconv.FormatUint(t.s.txn.Load()+step, 10)
}

// thenOf returns the operations of a batch. With previous, etcd returns the records that they replace.
func (s *Store) thenOf(b *Batch, previous bool) []clientv3.Op {
	var put []clientv3.OpOption
	if previous {
		put = append(put, clientv3.WithPrevKV())
	}
	then := make([]clientv3.Op, 0, len(b.ops))
	for _, c := range b.ops {
		switch {
		case c.table:
			then = append(then, clientv3.OpDelete(s.key(c.key), clientv3.WithPrefix()))
		case c.record == nil:
			then = append(then, clientv3.OpDelete(s.key(c.key)))
		default:
			then = append(then, clientv3.OpPut(s.key(c.key), string(c.record), put...))
		}
	}
	return then
}

// ApplyTo makes the changes in a map of records, whose keys are TABLE/KEY.
func (b *Batch) ApplyTo(records map[string][]byte) {
	for _, c := range b.ops {
		switch {
		case c.table:
			maps.DeleteFunc(records, func(key string, _ []byte) bool { return strings.HasPrefix(key, c.key) })
		case c.record == nil:
			delete(records, c.key)
		default:
			records[c.key] = c.record
		}
	}
}
