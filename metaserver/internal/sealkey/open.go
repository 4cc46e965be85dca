package sealkey

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"reflect"
	"slices"
	"sync"
	"time"

	"go.uber.org/zap"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/control/recoverykey"
	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
	"github.com/ashlar-storage/ashlar/metaserver/internal/seal"
	"github.com/ashlar-storage/ashlar/storage/trust"
)

// Tables of the store.
const (
	// Table has the Record.
	Table        = "sealkey"
	recordKey    = "state"
	exposedTable = "exposed"
)

// earlierPlace is the place of Record.Earlier.
const earlierPlace = "earlier seal keys"

// Record is the state of the seal key. It has no key that seals now or later. It is never changed in place.
type Record struct {
	// Current is the id of the key that seals, and ReplacedUnixMs is when it took the place of another one.
	Current        string `json:"current"`
	ReplacedUnixMs int64  `json:"replaced_unix_ms,omitempty"`
	// Earlier has the keys that were replaced, one after the other, sealed with the current one. Retired has their ids.
	Earlier []byte   `json:"earlier,omitempty"`
	Retired []string `json:"retired,omitempty"`
	// Unsaved means that no recovery key file has the current key.
	Unsaved bool `json:"unsaved,omitempty"`

	// Next is the id of the next key during step 1, and Distributed is set when that step is complete.
	Next        string `json:"next,omitempty"`
	Distributed bool   `json:"distributed,omitempty"`
	// Resealing is set until step 2 is complete, and Rotating until step 3 is.
	Resealing bool `json:"resealing,omitempty"`
	Rotating  bool `json:"rotating,omitempty"`
	// Forced means that the replacement does not wait for machines that are down.
	Forced bool `json:"forced,omitempty"`
	// Holders are the ids of the machines that may have the newest key, until the replacement ends.
	Holders []string `json:"holders,omitempty"`
}

func (r *Record) inProgress() bool { return r.Next != "" || r.Rotating }

// ErrMissing is returned by Open if the metaserver does not have the key of the metadata.
var ErrMissing = errors.New("this metaserver does not have the cluster's current seal key: start one that has it, which passes it on, " +
	"or set seal-key-file to the newest recovery key file. If the key is lost, see docs/security.md for accept-lost-secrets")

// Options configure Keys.
type Options struct {
	Store   *metastore.Store
	Log     *zap.Logger
	Cluster [16]byte
	// Dir is the identity directory, or empty. Local are the keys from Local.
	Dir   string
	Local *metav1.SealKeys
	// Configured is the key in seal-key-file or seal.key, or nil.
	Configured []byte
	// AcceptLost makes Configured the cluster's key if the current one is missing.
	AcceptLost bool
	// Tables describe all sealed records.
	Tables []seal.Table
}

// Keys holds the seal keys during one term. It is safe for concurrent use.
type Keys struct {
	// Sealer is nil if there is no key.
	Sealer *seal.Sealer

	o       Options
	w       *metastore.Writer
	cluster Cluster
	began   time.Time
	// earlier are the keys that were replaced.
	earlier [][]byte

	mu struct {
		*sync.RWMutex // the Writer's
		record        *Record
		// next is the key that the record names as Next, or nil.
		next []byte
		// confirmed has the id of the next key for each metaserver that has reported it, by the name of the daemon.
		confirmed map[string]string
	}
}

// Local returns the keys that a machine has for a cluster, or nil if it knows of no replacement. configured is the content
// of seal-key-file, which may be a recovery key file.
func Local(dir string, cluster [16]byte, configured recoverykey.Key) (*metav1.SealKeys, error) {
	keys, err := trust.ReadSealKeys(dir, cluster[:])
	if err != nil || configured.Cluster != cluster || len(configured.Earlier) == 0 {
		return keys, err
	}
	return trust.MergeSealKeys(keys, &metav1.SealKeys{ClusterId: cluster[:], Secret: configured.Seal, EarlierSecrets: configured.Earlier}), nil
}

// Open chooses the key of a term, and reseals the records if that is due. Call it before any sealed record is loaded.
func Open(ctx context.Context, o Options) (*Keys, error) {
	k := &Keys{o: o, w: metastore.NewWriter(o.Store, func() {})}
	k.mu.RWMutex = &k.w.RWMutex
	k.mu.record = &Record{}
	k.mu.confirmed = map[string]string{}
	err := metastore.LoadAll(ctx, o.Store, Table, func(key string, r *Record) error {
		if key == recordKey {
			k.mu.record = r
		}
		return nil
	})
	if err != nil {
		return nil, err
	}
	if err := k.choose(ctx); err != nil || k.Sealer == nil || k.mu.record.Current == "" {
		return k, err
	}
	if err := k.save(); err != nil {
		o.Log.Warn("cannot save the seal keys to disk", zap.Error(err))
	}
	if err := k.tolerate(k.reseal(ctx)); err != nil {
		return nil, err
	}
	return k, k.loadExposed(ctx)
}

// tolerate lets a term begin although etcd refuses changes, as it does when it is full. Run tries again.
func (k *Keys) tolerate(err error) error {
	if errors.As(err, new(*metastore.RefusedError)) {
		k.o.Log.Warn("cannot continue to replace the seal key yet", zap.Error(err))
		return nil
	}
	return err
}

// find returns the key with an id if this machine has it, or nil.
func (k *Keys) find(id string) []byte {
	local := k.o.Local
	for _, key := range slices.Concat([][]byte{k.o.Configured, local.GetSecret()}, local.GetPendingSecrets(), local.GetEarlierSecrets()) {
		if key != nil && trust.SealKeyID(key) == id {
			return key
		}
	}
	return nil
}

// choose sets the Sealer.
func (k *Keys) choose(ctx context.Context) error {
	r := k.mu.record
	known := k.o.Local.GetEarlierSecrets()
	current := k.find(r.Current)
	if current != nil {
		if err := k.use(current, slices.Concat(k.storedEarlier(current), known)); err != nil {
			return err
		}
	}
	k.mu.next = k.find(r.Next)
	restored := len(known) > 0 && (r.Current == "" || slices.Contains(ids(known), r.Current))
	switch {
	case restored:
		return k.switchTo(ctx, k.o.Local.GetSecret(), slices.Concat(k.earlier, known))
	case current != nil && r.Distributed && k.mu.next != nil:
		return k.tolerate(k.switchTo(ctx, k.mu.next, append(slices.Clone(k.earlier), current)))
	case current != nil:
		return nil
	case r.Current == "" || k.o.AcceptLost && k.o.Configured == nil:
		return k.use(k.o.Configured, nil)
	case !k.o.AcceptLost || slices.Contains(r.Retired, trust.SealKeyID(k.o.Configured)):
		return ErrMissing
	}
	k.o.Log.Warn("the seal key is lost: continuing with the key in seal-key-file")
	return k.switchTo(ctx, k.o.Configured, append(slices.Clone(known), k.o.Local.GetSecret()))
}

// storedEarlier returns the earlier keys in the record.
func (k *Keys) storedEarlier(current []byte) [][]byte {
	sealer, err := seal.New(current)
	if err != nil {
		return nil
	}
	plain, _ := sealer.Open(k.mu.record.Earlier, earlierPlace) // empty before the first switch
	return slices.Collect(slices.Chunk([]byte(plain), trust.SealKeySize))
}

// use makes a key the one that seals. It may be nil.
func (k *Keys) use(current []byte, earlier [][]byte) (err error) {
	if current == nil {
		return nil
	}
	k.earlier = trust.MergeSealKeys(nil, &metav1.SealKeys{Secret: current, EarlierSecrets: earlier}).GetEarlierSecrets()
	k.Sealer, err = seal.New(current, k.earlier...)
	return err
}

// switchTo begins step 2. After an error, nothing has changed.
func (k *Keys) switchTo(ctx context.Context, key []byte, earlier [][]byte) error {
	earlier = trust.MergeSealKeys(nil, &metav1.SealKeys{Secret: key, EarlierSecrets: earlier}).GetEarlierSecrets()
	sealer, err := seal.New(key)
	if err != nil {
		return err
	}
	err = k.change(ctx, func(x *metastore.Tx, r *Record) error {
		*r = Record{
			Current: trust.SealKeyID(key), ReplacedUnixMs: time.Now().UnixMilli(), Unsaved: true, Resealing: true, Rotating: true,
			Earlier: sealer.Seal(string(slices.Concat(earlier...)), earlierPlace), Retired: ids(earlier), Forced: r.Forced, Holders: r.Holders,
		}
		x.DeleteAll(exposedTable, "")
		return nil
	})
	if err != nil {
		return err
	}
	k.o.Log.Warn("the seal key has been replaced: save the recovery key file again", zap.String("id", trust.SealKeyID(key)))
	k.mu.next = nil
	return k.use(key, earlier)
}

func ids(keys [][]byte) (out []string) {
	for _, key := range keys {
		out = append(out, trust.SealKeyID(key))
	}
	return out
}

// change stores the record as f modifies it, unless f leaves it as it is.
func (k *Keys) change(ctx context.Context, f func(*metastore.Tx, *Record) error) error {
	return k.w.Update(ctx, func(x *metastore.Tx) error {
		r := *k.mu.record
		if err := f(x, &r); err != nil || reflect.DeepEqual(&r, k.mu.record) {
			return err
		}
		x.Put(Table, recordKey, &r)
		x.Apply(func() { k.mu.record = &r })
		return nil
	})
}

func (k *Keys) record() *Record {
	k.mu.RLock()
	defer k.mu.RUnlock()
	return k.mu.record
}

// message returns the keys for a metaserver's disk. A pending key may be nil.
func (k *Keys) message(pending []byte) *metav1.SealKeys {
	m := &metav1.SealKeys{ClusterId: k.o.Cluster[:], Secret: k.Sealer.Key(), EarlierSecrets: k.earlier}
	if pending != nil {
		m.PendingSecrets = [][]byte{pending}
	}
	return m
}

// save stores the keys of the term on this machine.
func (k *Keys) save() error {
	if k.o.Dir == "" {
		return nil
	}
	return trust.SaveSealKeys(k.o.Dir, k.message(k.mu.next))
}

// each calls f with the JSON of each record of a table.
func (k *Keys) each(ctx context.Context, table string, f func(key string, record []byte)) error {
	return k.o.Store.Load(ctx, table, func(key string, stored []byte) error {
		var record json.RawMessage
		if metastore.Decode(stored, &record) == nil { // the owner of the table reports a damaged one
			f(key, record)
		}
		return nil
	})
}

// reseal completes step 2. Each transaction stores the fingerprints of the secrets that it reseals.
func (k *Keys) reseal(ctx context.Context) error {
	if !k.mu.record.Resealing {
		return nil
	}
	type batch struct {
		metastore.Batch
		exposed []seal.Fingerprint
	}
	var batches []*batch
	for _, t := range k.o.Tables {
		b := &batch{}
		batches = append(batches, b)
		err := k.each(ctx, t.Name, func(key string, record []byte) {
			resealed, exposed := k.Sealer.Reseal(t, key, record)
			if bytes.Equal(resealed, record) {
				return
			}
			if b.Len() >= metastore.BatchMax-1 || b.Bytes()+len(resealed) > metastore.BytesMax/2 {
				b = &batch{}
				batches = append(batches, b)
			}
			b.Put(t.Name, key, json.RawMessage(resealed))
			b.exposed = append(b.exposed, exposed...)
		})
		if err != nil {
			return err
		}
	}
	for _, b := range batches {
		if b.Len() == 0 {
			continue
		}
		if len(b.exposed) > 0 {
			b.Put(exposedTable, trust.NewID(), b.exposed)
		}
		if err := k.o.Store.Commit(ctx, &b.Batch); err != nil {
			return err
		}
	}
	return k.change(ctx, func(_ *metastore.Tx, r *Record) error {
		r.Resealing = false
		return nil
	})
}

func (k *Keys) loadExposed(ctx context.Context) error {
	exposed := map[seal.Fingerprint]bool{}
	err := metastore.LoadAll(ctx, k.o.Store, exposedTable, func(_ string, list *[]seal.Fingerprint) error {
		for _, f := range *list {
			exposed[f] = true
		}
		return nil
	})
	k.Sealer = k.Sealer.WithExposed(exposed)
	return err
}
