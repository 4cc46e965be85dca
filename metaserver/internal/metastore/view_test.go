package metastore

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/ashlar-storage/ashlar/internal/testsupport/simnet"
)

// TestView: later changes are not in it, and tables that nobody wants are not read.
func TestView(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		c := connect(t)
		s := elect(t, c, "/view", "a")
		var want []string
		large := strings.Repeat("x", 300<<10)
		for i := range 40 {
			var b Batch
			b.Put("small", fmt.Sprintf("%03d", i), record{"small", i})
			b.Put("unwanted/deep", fmt.Sprint(i), record{"unwanted", i})
			want = append(want, fmt.Sprintf("small/%03d", i))
			if err := s.Commit(t.Context(), &b); err != nil {
				t.Fatal(err)
			}
		}
		for i := range 8 {
			var b Batch
			b.Put("wide", fmt.Sprint(i), record{large, i})
			want = append(want, fmt.Sprintf("wide/%d", i))
			if err := s.Commit(t.Context(), &b); err != nil {
				t.Fatal(err)
			}
		}
		n, err := s.View(t.Context())
		if err != nil || n.Format != Format || n.Revision == 0 {
			t.Fatal(n, err)
		}
		var b Batch
		b.DeleteAll("small", "")
		b.Put("wide", "9", record{"late", 9})
		if err := s.Commit(t.Context(), &b); err != nil {
			t.Fatal(err)
		}
		tables, err := n.Tables(t.Context())
		if err != nil || !slices.Equal(tables, []string{"election", "small", "unwanted", "wide"}) {
			t.Errorf("%v, %v", tables, err)
		}
		each := func(n *View) (got []string, err error) {
			err = n.Each(t.Context(), func(table string) bool { return table == "small" || table == "wide" }, func(table, key string, rec []byte) error {
				got = append(got, table+"/"+key)
				return Decode(rec, new(record))
			})
			return got, err
		}
		if got, err := each(n); err != nil || !slices.Equal(got, want) {
			t.Errorf("%v, %v", got, err)
		}
		later, err := s.View(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		if got, err := each(later); err != nil || len(got) != 9 || got[8] != "wide/9" {
			t.Errorf("after the change: %v, %v", got, err)
		}
		if _, err := c.Compact(t.Context(), later.Revision); err != nil {
			t.Fatal(err)
		}
		if _, err := each(n); !errors.Is(err, ErrCompacted) {
			t.Errorf("after the compaction: %v", err)
		}
	})
}

// TestSetFormat: a metaserver that does not know the format does not read the records.
func TestSetFormat(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		c := connect(t)
		s := elect(t, c, "/setformat", "a")
		var b Batch
		b.SetFormat(Format + 1)
		if err := s.Commit(t.Context(), &b); err != nil {
			t.Fatal(err)
		}
		_, err := Open(context.Background(), s.o)
		if !errors.As(err, new(*FormatError)) {
			t.Error(err)
		}
		if r, err := c.Get(t.Context(), "/setformat/", clientv3.WithPrefix()); err != nil || len(r.Kvs) != 3 {
			t.Error(r, err)
		}
	})
}
