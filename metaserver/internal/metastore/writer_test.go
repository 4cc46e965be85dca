package metastore

import (
	"errors"
	"testing"

	"github.com/ashlar-storage/ashlar/internal/testsupport/simnet"
)

// numbers are ids of two kinds.
type numbers struct {
	A int `json:"a"`
	B int `json:"b"`
}

// TestWriter: memory follows the records and never goes ahead of them, and an id that was taken is not given again, also not by the next
// term. A change that is refused leaves nothing.
func TestWriter(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		c := connect(t)
		s := elect(t, c, "/t/writer", "a")
		changed := 0
		applied := map[string]int{}
		w := NewWriter(s, func() { changed++ })
		ids, err := LoadIDs(t.Context(), s, "things", numbers{A: 1, B: 1})
		if err != nil {
			t.Fatal(err)
		}
		put := func(x *Tx, name string, n int) {
			x.Put("things", name, record{name, n})
			x.Apply(func() { applied[name] = n })
		}
		refusal := errors.New("refused")
		for i, f := range []func(*Tx) error{
			func(x *Tx) error {
				next := ids.In(x)
				put(x, "one", next.A)
				next.A++
				put(x, "two", ids.In(x).A) // the same change goes on with the same ids
				ids.In(x).A++
				return nil
			},
			func(x *Tx) error {
				put(x, "one", ids.In(x).A)
				ids.In(x).A++
				return refusal
			},
			func(x *Tx) error {
				x.Quiet = true
				put(x, "three", ids.In(x).A)
				put(x.Then(), "four", 4)
				return nil
			},
			func(*Tx) error { return nil },
		} {
			if err := w.Update(t.Context(), f); err != nil && !errors.Is(err, refusal) {
				t.Errorf("%d: %v", i, err)
			}
		}
		for name, want := range map[string]int{"one": 1, "two": 2, "three": 3, "four": 4} {
			if got := read(t, s)[name]; got != want || applied[name] != want {
				t.Errorf("%s: %d on record, %d in memory, want %d", name, got, applied[name], want)
			}
		}
		if changed != 1 {
			t.Errorf("%d changes were told, want 1", changed)
		}
		next, err := LoadIDs(t.Context(), elect(t, c, "/t/writer", "b"), "things", numbers{A: 1, B: 1})
		if err != nil || next.next != (numbers{A: 3, B: 1}) {
			t.Errorf("the next term begins at %+v, %v", next.next, err)
		}
		if err := w.Update(t.Context(), func(x *Tx) error { put(x, "five", 5); return nil }); err != nil {
			t.Error(err)
		}
		if _, err := c.Delete(t.Context(), "/t/writer/election/a"); err != nil {
			t.Fatal(err)
		}
		if err := w.Update(t.Context(), func(x *Tx) error { put(x, "six", 6); return nil }); !errors.Is(err, ErrFenced) || applied["six"] != 0 {
			t.Errorf("after the term: %v, %d in memory", err, applied["six"])
		}
	})
}
