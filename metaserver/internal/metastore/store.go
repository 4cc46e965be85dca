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

// Format is the newest metadata format that this release reads and writes. A cluster's format is its feature level.
const Format = int(level.Newest)

// Limits.
const (
	// BatchMax is the maximum number of changes in a batch; etcd rejects transactions of more than 128 operations.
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

// cacheShare: on a slow etcd, each cache takes about 1/cacheShare of the time.
const cacheShare = 20

// Names below the prefix.
const (
	formatKey = "format"
	txnKey    = "txn"
)

// ErrFenced is returned if another metaserver was elected or this one's term is over. The Store can no longer write.
// The change was not made, unless an earlier attempt took effect without a response.
var ErrFenced = errors.New("metastore: no longer the active metaserver")

// ErrUnknown is returned if the outcome of a batch remains unknown for Options.Timeout. The Store is then unusable: the
// caller must step down, and reload everything after its next election.
var ErrUnknown = errors.New("metastore: etcd did not say whether the change took effect")

// FormatError reports that a newer release wrote the metadata.
type FormatError struct {
	// Found is the version in etcd.
	Found string
}

func (e *FormatError) Error() string {
	return fmt.Sprintf("metastore: the metadata in etcd has format %q, but this release reads formats up to %d: install the newer release",
		e.Found, Format)
}

// Options configure a Store.
type Options struct {
	// Etcd is borrowed, not closed.
	Etcd *etcdclient.Client
	// Prefix is prepended to every key. It has no trailing slash.
	Prefix string
	// ElectionKey and Revision are the fence: this metaserver's election key and its CreateRevision.
	ElectionKey string
	Revision    int64
	// Valid reports whether the term has not ended. A write is neither sent nor awaited after that.
	Valid func() bool
	// Dead is called once, at the first ErrFenced or ErrUnknown. It must not block. It may be nil.
	Dead func(error)
	// Counts selects the tables whose changes Store.Changes counts; nil selects none.
	Counts func(table string) bool
	// Timeout is how long a transaction waits for a response from etcd before it fails with ErrUnknown; 0 means 1 min.
	// A term whose lease cannot be renewed ends sooner.
	Timeout time.Duration
	// Log receives each audit entry; nil disables logging.
	Log *zap.Logger
	// AuditMax is the capacity of the audit log in bytes; 0 means DefaultAuditMax.
	AuditMax int64
	// Backlog carries the audit entries that etcd has rejected from one term to the next. If it is nil, they are kept
	// for this term only.
	Backlog *Backlog
}

// Store writes the metadata during one term of the active metaserver. Commits run one at a time. A Store is safe for
// concurrent use.
type Store struct {
	Audit  Audit
	Uptime Uptime

	o Options
	// turn holds one token, which serializes transactions. Only its holder writes txn and dead.
	turn chan struct{}
	txn  atomic.Uint64
	dead error

	level    level.Level
	requests requests
	changes  atomic.Uint64
	// problem is the reason why etcd rejects all changes, or nil if it is not known to.
	problem atomic.Pointer[RefusedError]
}

// Open returns the Store for a new term. It checks the metadata format, initializes an empty etcd with the newest one,
// and reads the number of the last transaction.
func Open(ctx context.Context, o Options) (*Store, error) {
	if o.Timeout <= 0 {
		o.Timeout = time.Minute
	}
	o.Log = cmp.Or(o.Log, zap.NewNop())
	o.AuditMax = cmp.Or(o.AuditMax, DefaultAuditMax)
	o.Backlog = cmp.Or(o.Backlog, &Backlog{})
	s := &Store{o: o, turn: make(chan struct{}, 1)}
	s.Audit.s = s
	s.Uptime.began = time.Now()
	s.turn <- struct{}{}
	// The read has the same fence as a write. It writes nothing, because a full etcd rejects even writes that change
	// nothing.
	format, txn := s.key(formatKey), s.key(txnKey)
	r, err := s.read(ctx, []clientv3.Cmp{s.fence()}, clientv3.OpGet(format), clientv3.OpGet(txn))
	if err == nil && r.Succeeded && value(r, 0) == "" {
		err = s.initialize(ctx)
		if err == nil {
			r, err = s.read(ctx, []clientv3.Cmp{s.fence()}, clientv3.OpGet(format), clientv3.OpGet(txn))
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
	if tooOld(found) {
		return nil, level.ErrTooOld
	}
	s.level = level.Level(v)
	last, err := strconv.ParseUint(value(r, 1), 10, 64)
	if err != nil {
		return nil, fmt.Errorf("metastore: the transaction number %q is damaged: %w", value(r, 1), err)
	}
	s.txn.Store(last)
	return s, cmp.Or(s.loadRequests(ctx), s.loadUptime(ctx), s.Audit.Load(ctx))
}

// read sends a transaction that writes nothing.
func (s *Store) read(ctx context.Context, when []clientv3.Cmp, then ...clientv3.Op) (*clientv3.TxnResponse, error) {
	return etcdclient.Read(ctx, s.o.Etcd, func(ctx context.Context, c *clientv3.Client) (*clientv3.TxnResponse, error) {
		return c.Txn(ctx).If(when...).Then(then...).Commit()
	})
}

// initialize creates the format and the transaction number, unless they exist.
func (s *Store) initialize(ctx context.Context) error {
	_, _, err := s.o.Etcd.Commit(ctx, etcdclient.Txn{
		If:   []clientv3.Cmp{s.fence(), clientv3util.KeyMissing(s.key(formatKey))},
		Then: []clientv3.Op{clientv3.OpPut(s.key(formatKey), strconv.Itoa(Format)), clientv3.OpPut(s.key(txnKey), "0")},
	})
	return err
}

// Ping waits until a quorum of etcd has responded or ctx is done.
func (s *Store) Ping(ctx context.Context) error {
	_, err := s.read(ctx, nil, clientv3.OpGet(s.o.ElectionKey, clientv3.WithCountOnly()))
	if ctx.Err() != nil {
		return ctx.Err()
	}
	return err
}

// CachePause returns the least time between two updates of a table that only caches reports. It is 0 unless etcd is
// slow. Such updates would then keep every other change waiting.
func (s *Store) CachePause() time.Duration {
	took := s.o.Etcd.WriteTime()
	if took < etcdclient.SlowWrite {
		return 0
	}
	return min(cacheShare*took, time.Minute)
}

// Revision returns the fence: the CreateRevision of this metaserver's election key. It increases with each election.
func (s *Store) Revision() int64 { return s.o.Revision }

// Level returns the cluster's feature level at the start of the term. It determines the format in which records are
// written.
func (s *Store) Level() level.Level { return s.level }

// RaiseLevel raises the cluster's feature level to the newest. The term must then end, because it writes records of the old level.
func (s *Store) RaiseLevel(ctx context.Context) error {
	var b Batch
	b.SetFormat(Format)
	return s.Commit(ctx, &b)
}

// Txn returns the number of the last transaction known to have taken effect. It increases with each transaction, across
// terms.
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

// Load calls f for every record of a table, in key order and at a single revision. The keys do not include the table
// name. f may keep value.
func (s *Store) Load(ctx context.Context, table string, f func(key string, value []byte) error) error {
	prefix := s.key(table) + "/"
	end := clientv3.GetPrefixRangeEnd(prefix)
	from := prefix
	revision := int64(0)
	for {
		page, err := s.page(ctx, from, end, revision)
		if err != nil {
			return fmt.Errorf("metastore: loading %s: %w", table, err)
		}
		revision = cmp.Or(revision, page.Header.Revision) // the header has etcd's current revision, not the one that was read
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
func (s *Store) page(ctx context.Context, from, end string, revision int64) (*clientv3.GetResponse, error) {
	opts := []clientv3.OpOption{
		clientv3.WithRange(end), clientv3.WithLimit(pageRecords),
		clientv3.WithSort(clientv3.SortByKey, clientv3.SortAscend),
	}
	if revision > 0 {
		opts = append(opts, clientv3.WithRev(revision))
	}
	return s.o.Etcd.Get(ctx, from, opts...)
}

func (s *Store) key(name string) string { return s.o.Prefix + "/" + name }

func (s *Store) fence() clientv3.Cmp {
	return clientv3.Compare(clientv3.CreateRevision(s.o.ElectionKey), "=", s.o.Revision)
}

// value returns the value that the i-th operation of a transaction read, or "" if there is none.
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
