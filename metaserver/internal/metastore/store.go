package metastore

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/clientv3util"
	"go.uber.org/zap"

	"github.com/ashlar-storage/ashlar/metaserver/internal/etcdclient"
	"github.com/ashlar-storage/ashlar/storage/level"
)

// Format is the newest version of the records that this release reads and writes: it is the cluster's level.
const Format = int(level.Newest)

// Limits.
const (
	// BatchMax is the largest number of changes in a batch; etcd refuses transactions of more than 128 operations.
	BatchMax = 100
	// RequestMax is the size of the largest request that etcd accepts, in bytes.
	RequestMax = 3 << 19
	// BytesMax is the size at which a batch is full, in bytes. A single record may be larger.
	BytesMax = 1 << 20
	// pageRecords is the number of records in a page of Load.
	pageRecords = 500
)

// attemptPause is the time between two attempts of one Commit.
const attemptPause = 50 * time.Millisecond

// Names below the prefix.
const (
	formatKey = "format"
	txnKey    = "txn"
)

// ErrFenced is returned when another metaserver was elected, or when this one's term is over. This Store can write
// nothing any more. The change was not made, unless an attempt without an answer took effect before.
var ErrFenced = errors.New("metastore: no longer the active metaserver")

// ErrUnknown is returned when the outcome of a batch stays unknown for Options.Timeout. The Store is of no more use:
// the caller must stop being active, and load everything anew after its next election.
var ErrUnknown = errors.New("metastore: etcd did not say whether the change took effect")

// FormatError says that a newer release wrote the records.
type FormatError struct {
	// Found is the version in etcd.
	Found string
}

func (e *FormatError) Error() string {
	return fmt.Sprintf("metastore: the records in etcd have format %q and this release reads formats up to %d: install the newer release",
		e.Found, Format)
}

// Options configure a Store.
type Options struct {
	// Etcd is borrowed, not closed.
	Etcd *etcdclient.Client
	// Prefix is put before every key, without a trailing slash.
	Prefix string
	// ElectionKey and Revision are the fence: the own key in the election and its CreateRevision.
	ElectionKey string
	Revision    int64
	// Valid tells, by the monotonic clock, whether the own term surely has not ended. It is called before every
	// write.
	Valid func() bool
	// Dead is called once, at the first ErrFenced or ErrUnknown. It must not block. It may be nil.
	Dead func(error)
	// Counts selects the tables whose changes Changes counts; nil: none.
	Counts func(table string) bool
	// Timeout is the time without an answer of etcd after which a transaction ends with ErrUnknown; 0: 10 s. A term
	// that can not be prolonged ends earlier.
	Timeout time.Duration
	// Log gets each entry of the audit log; nil: nothing is logged.
	Log *zap.Logger
	// AuditMax is the capacity of the audit log in bytes; 0: DefaultAuditMax.
	AuditMax int64
	// Backlog keeps the audit entries that etcd has refused, from one term to the next; nil: for this term only.
	Backlog *Backlog
}

// Store writes the records during one term of the active metaserver. Commits run one at a time. A Store is safe for
// use by several goroutines.
type Store struct {
	Audit Audit

	o Options
	// turn holds one token. Its holder has the transaction under way, and writes txn and dead.
	turn chan struct{}
	txn  atomic.Uint64
	dead error

	level    level.Level
	requests requests
	changes  atomic.Uint64
	// problem is the reason why etcd refuses all changes, nil as far as is known that it does not.
	problem atomic.Pointer[RefusedError]
}

// Open begins a term. It checks the format of the records, and writes the newest one to an empty etcd. It also reads
// the number of the last transaction.
func Open(ctx context.Context, o Options) (*Store, error) {
	if o.Timeout <= 0 {
		o.Timeout = 10 * time.Second
	}
	o.Log, o.AuditMax, o.Backlog = cmp.Or(o.Log, zap.NewNop()), cmp.Or(o.AuditMax, DefaultAuditMax), cmp.Or(o.Backlog, &Backlog{})
	s := &Store{o: o, turn: make(chan struct{}, 1)}
	s.Audit.s = s
	s.turn <- struct{}{}
	// The read has the same fence as a write. It writes nothing, because an etcd without space refuses even writes
	// without a change.
	format, txn := s.key(formatKey), s.key(txnKey)
	r, err := s.do(ctx, []clientv3.Cmp{s.fence()}, clientv3.OpGet(format), clientv3.OpGet(txn))
	if err == nil && r.Succeeded && value(r, 0) == "" { // both keys are made if they are missing
		_, err = s.do(ctx, []clientv3.Cmp{s.fence(), clientv3util.KeyMissing(format)},
			clientv3.OpPut(format, strconv.Itoa(Format)), clientv3.OpPut(txn, "0"))
		if err == nil {
			r, err = s.do(ctx, []clientv3.Cmp{s.fence()}, clientv3.OpGet(format), clientv3.OpGet(txn))
		}
	}
	switch {
	case err != nil:
		return nil, fmt.Errorf("metastore: reading the format: %w", err)
	case !r.Succeeded:
		return nil, ErrFenced
	}
	found := value(r, 0)
	v, err := strconv.Atoi(found)
	if err != nil || v > Format || v < 1 {
		return nil, &FormatError{Found: found}
	}
	s.level = level.Level(v)
	last, err := strconv.ParseUint(value(r, 1), 10, 64)
	if err != nil {
		return nil, fmt.Errorf("metastore: the transaction number %q is damaged: %w", value(r, 1), err)
	}
	s.txn.Store(last)
	return s, cmp.Or(s.loadRequests(ctx), s.Audit.Load(ctx))
}

// do sends a transaction that may take effect twice.
func (s *Store) do(ctx context.Context, when []clientv3.Cmp, then ...clientv3.Op) (r *clientv3.TxnResponse, err error) {
	err = s.o.Etcd.Do(ctx, func(ctx context.Context, c *clientv3.Client) error {
		r, err = c.Txn(ctx).If(when...).Then(then...).Commit()
		return err
	})
	return r, err
}

// Ping waits until a quorum of etcd has answered, or ctx ends.
func (s *Store) Ping(ctx context.Context) error {
	_, err := s.do(ctx, nil, clientv3.OpGet(s.o.ElectionKey, clientv3.WithCountOnly()))
	if ctx.Err() != nil {
		return ctx.Err()
	}
	return err
}

// Revision returns the fence: the CreateRevision of the own election key. It rises with each election.
func (s *Store) Revision() int64 { return s.o.Revision }

// Level returns the cluster's level at the begin of the term. It decides the form in which records are written.
func (s *Store) Level() level.Level { return s.level }

// RaiseLevel raises the cluster's level. The term has to end then, because it writes records of the old level.
func (s *Store) RaiseLevel(ctx context.Context, to level.Level) error {
	var b Batch
	b.SetFormat(int(to))
	return s.Commit(ctx, &b)
}

// Txn returns the number of the last transaction that is known to have taken effect. It rises with each transaction,
// over all terms.
func (s *Store) Txn() uint64 { return s.txn.Load() }

// Changes returns the number of transactions that changed a table selected by Options.Counts.
func (s *Store) Changes() uint64 { return s.changes.Load() }

// count counts a committed batch.
func (s *Store) count(b *Batch) {
	for _, c := range b.ops {
		if table, _, _ := strings.Cut(c.key, "/"); s.o.Counts != nil && s.o.Counts(table) {
			s.changes.Add(1)
			return
		}
	}
}

// Load calls f for every record of a table in the order of its keys, which are given without the table's name. All
// pages are of one revision. f may keep value.
func (s *Store) Load(ctx context.Context, table string, f func(key string, value []byte) error) error {
	prefix := s.key(table) + "/"
	end := clientv3.GetPrefixRangeEnd(prefix)
	from, revision := prefix, int64(0)
	for {
		page, err := s.page(ctx, from, end, revision)
		if err != nil {
			return fmt.Errorf("metastore: loading %s: %w", table, err)
		}
		revision = page.Header.Revision
		for _, kv := range page.Kvs {
			if err := f(strings.TrimPrefix(string(kv.Key), prefix), kv.Value); err != nil {
				return fmt.Errorf("metastore: record %s: %w", kv.Key, err)
			}
		}
		if !page.More {
			return nil
		}
		from = string(page.Kvs[len(page.Kvs)-1].Key) + "\x00"
	}
}

// page reads the next records of a range.
func (s *Store) page(ctx context.Context, from, end string, revision int64) (r *clientv3.GetResponse, err error) {
	opts := []clientv3.OpOption{
		clientv3.WithRange(end), clientv3.WithLimit(pageRecords),
		clientv3.WithSort(clientv3.SortByKey, clientv3.SortAscend),
	}
	if revision > 0 {
		opts = append(opts, clientv3.WithRev(revision))
	}
	err = s.o.Etcd.Do(ctx, func(ctx context.Context, c *clientv3.Client) error {
		r, err = c.Get(ctx, from, opts...)
		return err
	})
	return r, err
}

func (s *Store) key(name string) string { return s.o.Prefix + "/" + name }

func (s *Store) fence() clientv3.Cmp {
	return clientv3.Compare(clientv3.CreateRevision(s.o.ElectionKey), "=", s.o.Revision)
}

// value returns the value that the i-th operation of a transaction read, empty when there is none.
func value(r *clientv3.TxnResponse, i int) string {
	if i >= len(r.Responses) {
		return ""
	}
	kvs := r.Responses[i].GetResponseRange().GetKvs()
	if len(kvs) == 0 {
		return ""
	}
	return string(kvs[0].Value)
}
