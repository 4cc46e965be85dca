package metastore

import (
	"context"
	"errors"
	"strconv"
	"strings"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/ashlar-storage/ashlar/internal/testsupport/simnet"
	"github.com/ashlar-storage/ashlar/internal/testsupport/testetcd"
	"github.com/ashlar-storage/ashlar/metaserver/internal/etcdclient"
)

func connect(t *testing.T) *clientv3.Client {
	t.Helper()
	return testetcd.New(t, "10.0.0.250:2379").Client()
}

type record struct {
	Name string `json:"name"`
	N    int    `json:"n"`
}

// elect puts an election key and opens a store on its behalf; valid is what the clock says.
func elect(t *testing.T, c *clientv3.Client, prefix, key string, opts ...clientv3.OpOption) *Store {
	t.Helper()
	r, err := c.Put(t.Context(), prefix+"/election/"+key, key, opts...)
	if err != nil {
		t.Fatal(err)
	}
	s, err := Open(t.Context(), Options{
		Etcd: etcdclient.Of(c), Prefix: prefix, ElectionKey: prefix + "/election/" + key, Revision: r.Header.Revision,
		Valid: func() bool { return true }, Timeout: 2 * time.Second,
	})
	if err != nil {
		t.Fatal(err)
	}
	return s
}

func put(s *Store, key string, n int) error {
	var b Batch
	b.Put("things", key, record{key, n})
	return s.Commit(context.Background(), &b)
}

// read returns what is stored.
func read(t *testing.T, s *Store) map[string]int {
	t.Helper()
	out := map[string]int{}
	err := LoadAll(t.Context(), s, "things", func(key string, v *record) error {
		if v.Name != key {
			t.Errorf("under %q is the record of %q", key, v.Name)
		}
		out[key] = v.N
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	return out
}

func TestCommitAndLoad(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		c := connect(t)
		s := elect(t, c, "/t/load", "a")
		const n = 2*pageRecords + 7
		for i := 0; i < n; {
			var b Batch
			for ; b.Len() < BatchMax && i < n; i++ {
				key := string(rune('a'+i%26)) + string(rune('a'+i/26%26)) + string(rune('a'+i/676))
				b.Put("things", key, record{key, i})
			}
			if err := s.Commit(t.Context(), &b); err != nil {
				t.Fatal(err)
			}
		}
		var b Batch
		b.Delete("things", "aaa")
		b.Put("thingsandmore", "x", record{"x", 1}) // a table whose name begins with another's
		if err := s.Commit(t.Context(), &b); err != nil {
			t.Fatal(err)
		}
		if got := read(t, s); len(got) != n-1 {
			t.Errorf("%d records, want %d", len(got), n-1)
		}
		var big Batch
		for range BatchMax + 1 {
			big.Delete("things", "x")
		}
		if err := s.Commit(t.Context(), &big); err == nil {
			t.Error("a batch beyond the limit was taken")
		}
	})
}

// TestLoadAtOneRevision: a change during a Load is in none of its pages.
func TestLoadAtOneRevision(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		s := elect(t, connect(t), "/t/pages", "a")
		for i := 0; i <= 2*pageRecords; {
			var b Batch
			for ; b.Len() < BatchMax; i++ {
				b.Put("things", strconv.Itoa(i), record{})
			}
			if err := s.Commit(t.Context(), &b); err != nil {
				t.Fatal(err)
			}
		}
		err := s.Load(t.Context(), "things", func(key string, _ []byte) error {
			switch key {
			case "0":
				return put(s, "later", 1) // it sorts last
			case "later":
				t.Error("the third page is from a later revision")
			}
			return nil
		})
		if err != nil {
			t.Fatal(err)
		}
	})
}

// slowKV is an etcd whose transactions take effect immediately, and get their responses after a delay.
type slowKV struct {
	clientv3.KV
	delay time.Duration
}

type slowTxn struct {
	clientv3.Txn
	done  <-chan struct{}
	delay time.Duration
}

func (s slowKV) Txn(ctx context.Context) clientv3.Txn {
	return &slowTxn{s.KV.Txn(ctx), ctx.Done(), s.delay}
}

func (t *slowTxn) If(c ...clientv3.Cmp) clientv3.Txn  { t.Txn = t.Txn.If(c...); return t }
func (t *slowTxn) Then(o ...clientv3.Op) clientv3.Txn { t.Txn = t.Txn.Then(o...); return t }
func (t *slowTxn) Else(o ...clientv3.Op) clientv3.Txn { t.Txn = t.Txn.Else(o...); return t }

func (t *slowTxn) Commit() (*clientv3.TxnResponse, error) {
	r, err := t.Txn.Commit()
	select {
	case <-time.After(t.delay):
		return r, err
	case <-t.done:
		return nil, context.DeadlineExceeded
	}
}

// TestSlowCommit: a change is made once, although it takes most of the timeout and is sent to several members.
func TestSlowCommit(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		c := connect(t)
		s := elect(t, c, "/t/slow", "a")
		c.KV = slowKV{c.KV, 2200 * time.Millisecond}
		s.o.Etcd = etcdclient.Of(c, c, c)
		s.o.Timeout = 4 * time.Second
		if err := put(s, "x", 1); err != nil || s.Txn() != 1 {
			t.Errorf("%v, transaction %d", err, s.Txn())
		}
	})
}

// TestFence lets a second one be elected in each of the ways in which that happens; the first one can not write then.
func TestFence(t *testing.T) {
	t.Parallel()
	for _, lose := range []struct {
		name string
		f    func(*testing.T, *clientv3.Client, string, clientv3.LeaseID)
	}{
		{"key deleted", func(t *testing.T, c *clientv3.Client, key string, _ clientv3.LeaseID) {
			if _, err := c.Delete(t.Context(), key); err != nil {
				t.Fatal(err)
			}
		}},
		{"lease gone", func(t *testing.T, c *clientv3.Client, _ string, l clientv3.LeaseID) {
			if _, err := c.Revoke(t.Context(), l); err != nil {
				t.Fatal(err)
			}
		}},
		{"key made anew", func(t *testing.T, c *clientv3.Client, key string, _ clientv3.LeaseID) {
			if _, err := c.Delete(t.Context(), key); err != nil {
				t.Fatal(err)
			}
			if _, err := c.Put(t.Context(), key, "a"); err != nil {
				t.Fatal(err)
			}
		}},
	} {
		t.Run(lose.name, func(t *testing.T) {
			t.Parallel()
			simnet.Test(t, func(t *testing.T) {
				c := connect(t)
				prefix := "/t/fence/" + lose.name
				lease, err := c.Grant(t.Context(), 60)
				if err != nil {
					t.Fatal(err)
				}
				old := elect(t, c, prefix, "a", clientv3.WithLease(lease.ID))
				var dead error
				old.o.Dead = func(err error) { dead = err }
				if err := put(old, "x", 1); err != nil {
					t.Fatal(err)
				}
				lose.f(t, c, prefix+"/election/a", lease.ID)
				// Nobody has written since, so that only the fence can refuse it.
				if err := put(old, "x", 3); !errors.Is(err, ErrFenced) || !errors.Is(dead, ErrFenced) {
					t.Errorf("the one that lost its key got %v, and was told %v", err, dead)
				}
				next := elect(t, c, prefix, "b")
				if got := read(t, next)["x"]; got != 1 {
					t.Errorf("x is %d, want 1", got)
				}
				if err := put(next, "x", 2); err != nil {
					t.Fatal(err)
				}
				if got := read(t, next)["x"]; got != 2 {
					t.Errorf("x is %d, want 2", got)
				}
			})
		})
	}
}

// TestClock: a store whose time is over by the clock does not even ask.
func TestClock(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		c := connect(t)
		s := elect(t, c, "/t/clock", "a")
		s.o.Valid = func() bool { return false }
		if err := put(s, "x", 1); !errors.Is(err, ErrFenced) {
			t.Errorf("got %v", err)
		}
		s.o.Valid = func() bool { return true }
		if err := put(s, "x", 1); !errors.Is(err, ErrFenced) {
			t.Errorf("after its time was over once, got %v", err)
		}
	})
}

// lossy is an etcd whose answers to transactions get lost: before doing anything, or after. What it has not done it keeps:
// the network may still deliver it. Then it refuses some for want of rights.
type lossy struct {
	clientv3.KV
	before, after, refuse int
	held                  []clientv3.Txn
}

type lossyTxn struct {
	clientv3.Txn
	l *lossy
}

var errLost = errors.New("the answer got lost")

func (l *lossy) Txn(ctx context.Context) clientv3.Txn {
	return &lossyTxn{l.KV.Txn(context.WithoutCancel(ctx)), l}
}

func (t *lossyTxn) If(c ...clientv3.Cmp) clientv3.Txn  { t.Txn = t.Txn.If(c...); return t }
func (t *lossyTxn) Then(o ...clientv3.Op) clientv3.Txn { t.Txn = t.Txn.Then(o...); return t }
func (t *lossyTxn) Else(o ...clientv3.Op) clientv3.Txn { t.Txn = t.Txn.Else(o...); return t }

func (t *lossyTxn) Commit() (*clientv3.TxnResponse, error) {
	if t.l.before > 0 {
		t.l.before--
		t.l.held = append(t.l.held, t.Txn)
		return nil, errLost
	}
	if t.l.after == 0 && t.l.refuse > 0 {
		t.l.refuse--
		return nil, rpctypes.ErrPermissionDenied
	}
	r, err := t.Txn.Commit()
	if t.l.after > 0 {
		t.l.after--
		return nil, errLost
	}
	return r, err
}

// TestLostAnswers: a transaction takes effect once, whether its request or its answer got lost.
func TestLostAnswers(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		c := connect(t)
		s := elect(t, c, "/t/lost", "a")
		l := &lossy{KV: c.KV}
		c.KV = l
		for i, lost := range []lossy{{before: 1}, {after: 1}, {before: 1, after: 2}, {before: 2, after: 1}} {
			l.before, l.after = lost.before, lost.after
			if err := put(s, "x", i); err != nil {
				t.Errorf("%+v: %v", lost, err)
			}
			if got := read(t, s)["x"]; got != i {
				t.Errorf("%+v: x is %d, want %d", lost, got, i)
			}
		}
		for _, late := range l.held {
			if r, err := late.Commit(); err != nil || r.Succeeded {
				t.Errorf("an attempt that was delivered late: %v, %v", r, err)
			}
		}
		if got := read(t, s)["x"]; got != 3 {
			t.Errorf("after late deliveries x is %d, want 3", got)
		}
		if s.Txn() != 4 {
			t.Errorf("transaction %d, want 4", s.Txn())
		}
		// One of which nothing more is heard: nobody knows, and the store is of no more use.
		l.after = 1000
		if err := put(s, "x", 9); !errors.Is(err, ErrUnknown) {
			t.Errorf("got %v, want that nobody knows", err)
		}
		l.after = 0
		if err := put(s, "x", 10); !errors.Is(err, ErrUnknown) {
			t.Errorf("got %v, want that the store is of no more use", err)
		}
		next := elect(t, c, "/t/lost", "b")
		if got := read(t, next)["x"]; got != 9 {
			t.Errorf("the next one finds %d; the unheard transaction had taken effect as 9", got)
		}
	})
}

// TestRefusalInDoubt: etcd refuses a transaction after an attempt whose answer was lost. If that one took effect the change was made; else it
// never is, and who asked is told why it was refused. The store goes on in both cases.
func TestRefusalInDoubt(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		c := connect(t)
		s := elect(t, c, "/t/doubt", "a")
		l := &lossy{KV: c.KV}
		c.KV = l
		for i, x := range []struct {
			lossy
			made bool
		}{
			{lossy{after: 1, refuse: 1}, true},
			{lossy{after: 1, refuse: 4}, true},
			{lossy{before: 1, refuse: 1}, false},
			{lossy{before: 1, refuse: 4}, true}, // there are rights again before the doubt ends
			{lossy{refuse: 1}, false},
		} {
			l.before = x.before
			l.after = x.after
			l.refuse = x.refuse
			before := read(t, s)["x"]
			var refused *RefusedError
			if err := put(s, "x", i+1); (err == nil) != x.made || err != nil && !errors.As(err, &refused) {
				t.Errorf("%d: %v", i, err)
			}
			for _, late := range l.held {
				if r, err := late.Commit(); err != nil || r.Succeeded {
					t.Errorf("%d: an attempt that was delivered late: %v, %v", i, r, err)
				}
			}
			want := before
			if x.made {
				want = i + 1
			}
			if got := read(t, s)["x"]; got != want {
				t.Errorf("%d: x is %d, want %d", i, got, want)
			}
		}
		if s.Problem() == "" {
			t.Error("a refusal for want of rights is not kept")
		}
		if err := put(s, "x", 9); err != nil || s.Problem() != "" {
			t.Errorf("afterwards: %v, %q", err, s.Problem())
		}
	})
}

// TestTooLarge: etcd, or its client, refuses what is too large, which is no reason to give up.
func TestTooLarge(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		s := elect(t, connect(t), "/t/large", "a")
		for _, bytes := range []int{RequestMax + 1, RequestMax + 1<<20} {
			var b Batch
			b.Put("things", "x", record{strings.Repeat("x", bytes), 1})
			var refused *RefusedError
			if err := s.Commit(t.Context(), &b); !errors.As(err, &refused) || !strings.Contains(refused.Text, "too large for etcd") || s.Problem() != "" {
				t.Errorf("%d bytes: %v; %q", bytes, err, s.Problem())
			}
		}
		if err := put(s, "x", 1); err != nil {
			t.Error(err)
		}
	})
}

func TestFormat(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		c := connect(t)
		elect(t, c, "/t/format", "a")
		if _, err := c.Put(t.Context(), "/t/format/format", strconv.Itoa(Format+1)); err != nil {
			t.Fatal(err)
		}
		r, err := c.Get(t.Context(), "/t/format/election/a")
		if err != nil {
			t.Fatal(err)
		}
		_, err = Open(t.Context(), Options{
			Etcd: etcdclient.Of(c), Prefix: "/t/format", ElectionKey: "/t/format/election/a", Revision: r.Kvs[0].CreateRevision, Valid: func() bool { return true },
		})
		var format *FormatError
		if !errors.As(err, &format) || format.Found != strconv.Itoa(Format+1) {
			t.Errorf("got %v", err)
		}
	})
}

func TestRecord(t *testing.T) {
	b, err := Encode(record{"x", 7})
	if err != nil {
		t.Fatal(err)
	}
	var v record
	if err := Decode(b, &v); err != nil || v != (record{"x", 7}) {
		t.Errorf("%v, %v", v, err)
	}
	for n := range b {
		if err := Decode(b[:n], new(record)); err == nil {
			t.Errorf("a record cut at %d was taken", n)
		}
	}
	b[0] = 2
	if err := Decode(b, &v); !errors.Is(err, errEncoding) {
		t.Errorf("another encoding: %v", err)
	}
	if err := Decode([]byte("\x01{\"name\":\"y\",\"later\":1}"), &v); err != nil || v.Name != "y" {
		t.Errorf("a field of a later version: %v, %v", v, err)
	}
}

// TestRequests: of the attempts of one call one changes something, also under the next store. The last requestsMax names are known.
func TestRequests(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		c := connect(t)
		const prefix = "/requests"
		s := elect(t, c, prefix, "a")
		do := func(s *Store, name, key string) error {
			var b Batch
			b.Put("things", key, record{key, 1})
			return s.Commit(WithRequest(t.Context(), name), &b)
		}
		for _, x := range []struct {
			name, key string
			want      error
		}{{"one", "a", nil}, {"one", "b", ErrAlreadyApplied}, {"two", "c", nil}, {"", "d", nil}, {"", "e", nil}} {
			if err := do(s, x.name, x.key); !errors.Is(err, x.want) {
				t.Errorf("%q: %v, want %v", x.name, err, x.want)
			}
		}
		if _, err := c.Delete(t.Context(), prefix+"/election/a"); err != nil {
			t.Fatal(err)
		}
		s = elect(t, c, prefix, "b")
		if err := do(s, "two", "f"); !errors.Is(err, ErrAlreadyApplied) {
			t.Errorf("the next store: %v", err)
		}
		three := WithRequest(t.Context(), "three")
		for _, key := range []string{"g", "h"} { // one attempt may need several batches
			var b Batch
			b.Put("things", key, record{key, 1})
			if err := s.Commit(three, &b); err != nil {
				t.Error(err)
			}
		}
		did := func(name string) bool { return s.Applied(Request{Name: name, Digest: name}) }
		if !did("one") || !did("three") || did("") {
			t.Error("a name is not known, or none is")
		}
		if got := read(t, s); len(got) != 6 || got["b"]+got["f"] != 0 {
			t.Errorf("stored: %v", got)
		}
		for i := range requestsMax - 2 {
			s.requests.set(s.requests.next, requestRecord{Name: requestPlace(i), Digest: requestPlace(i)})
		}
		if did("one") || !did("two") || !did(requestPlace(0)) || !did(requestPlace(requestsMax-3)) {
			t.Errorf("after %d names the first is known, or a later one is not", requestsMax+1)
		}
	})
}
