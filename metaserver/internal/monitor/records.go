package monitor

import (
	"strings"

	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
)

const table = "observed"

// recordSet is a records of any type.
type recordSet interface {
	load(key string, record []byte)
	changes(b *metastore.Batch) []func()
}

// records are those with one key prefix, as they are now and as they are in etcd.
type records[T comparable] struct {
	prefix      string
	now, stored map[string]T
}

func newRecords[T comparable](prefix string) records[T] {
	return records[T]{prefix, map[string]T{}, map[string]T{}}
}

// load takes a stored record if it has the prefix. A damaged one is deleted later.
func (r *records[T]) load(key string, record []byte) {
	if key, ok := strings.CutPrefix(key, r.prefix); ok {
		var v T
		if metastore.Decode(record, &v) == nil {
			r.now[key] = v
		}
		r.stored[key] = v
	}
}

// changes adds as many changes to b as fit, and returns the steps to take once they are stored.
func (r *records[T]) changes(b *metastore.Batch) (done []func()) {
	for key, v := range r.now {
		if old, ok := r.stored[key]; (!ok || old != v) && b.Len() < metastore.BatchMax {
			b.Put(table, r.prefix+key, v)
			done = append(done, func() { r.stored[key] = v })
		}
	}
	for key := range r.stored {
		if _, ok := r.now[key]; !ok && b.Len() < metastore.BatchMax {
			b.Delete(table, r.prefix+key)
			done = append(done, func() { delete(r.stored, key) })
		}
	}
	return done
}
