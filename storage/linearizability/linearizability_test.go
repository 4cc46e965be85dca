package linearizability

import (
	"errors"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"
)

func read(call, ret int64, first int, seen ...uint64) *Op {
	return &Op{First: first, N: len(seen), Seen: seen, Call: call, Return: ret}
}

func write(call, ret int64, first, n int, v uint64) *Op {
	return &Op{Kind: Write, First: first, N: n, Value: v, Call: call, Return: ret}
}

func unmap(call, ret int64, first, n int) *Op {
	return &Op{Kind: Unmap, First: first, N: n, Call: call, Return: ret}
}

func swap(call, ret int64, first int, v uint64, expect ...uint64) *Op {
	return &Op{Kind: CompareAndWrite, First: first, N: len(expect), Expect: expect, Value: v, Call: call, Return: ret}
}

func differs(o *Op, at int) *Op {
	o.Miscompare = true
	o.Differs = at
	return o
}

func open(o *Op) *Op {
	o.Open = true
	return o
}

func text(history []*Op) string {
	var b strings.Builder
	for _, o := range history {
		b.WriteString("\n" + o.String())
	}
	return b.String()
}

func TestCheck(t *testing.T) {
	for _, c := range []struct {
		name  string
		right bool
		ops   []*Op
	}{
		{"nothing", true, nil},
		{"a new block", true, []*Op{read(1, 2, 3, 0)}},
		{"a value from nowhere", false, []*Op{read(1, 2, 3, 5)}},
		{"read after write", true, []*Op{write(1, 2, 3, 2, 7), read(3, 4, 2, 0, 7, 7, 0)}},
		{"lost write", false, []*Op{write(1, 2, 3, 2, 7), read(3, 4, 3, 0)}},
		{"half a write", false, []*Op{write(1, 9, 3, 2, 7), read(3, 4, 3, 7, 0)}},
		{"write and read at once", true, []*Op{write(1, 9, 0, 1, 7), read(2, 3, 0, 0), read(4, 5, 0, 7)}},
		{"back to the older value", false, []*Op{write(1, 9, 0, 1, 7), read(2, 3, 0, 7), read(4, 5, 0, 0)}},
		{"stale read", false, []*Op{write(1, 2, 0, 1, 7), write(3, 4, 0, 1, 8), read(5, 6, 0, 7)}},
		{"open and there", true, []*Op{open(write(1, 4, 0, 1, 7)), read(5, 6, 0, 7)}},
		{"open and not there", true, []*Op{open(write(1, 4, 0, 1, 7)), read(5, 6, 0, 0)}},
		{"open, and there too late", false, []*Op{open(write(1, 4, 0, 1, 7)), read(5, 6, 0, 0), read(7, 8, 0, 7)}},
		{"open for ever, and there late", true, []*Op{open(write(1, Forever, 0, 1, 7)), read(5, 6, 0, 0), read(7, 8, 0, 7)}},
		{"open for ever, there and gone", false, []*Op{open(write(1, Forever, 0, 1, 7)), read(5, 6, 0, 7), read(7, 8, 0, 0)}},
		{"compare", true, []*Op{write(1, 2, 0, 1, 7), swap(3, 4, 0, 8, 7), read(5, 6, 0, 8)}},
		{"compare with another value", false, []*Op{write(1, 2, 0, 1, 7), swap(3, 4, 0, 8, 6)}},
		{"miscompare", true, []*Op{write(1, 2, 0, 1, 7), differs(swap(3, 4, 0, 8, 6), 0), read(5, 6, 0, 7)}},
		{"miscompare with the right value", false, []*Op{write(1, 2, 0, 1, 7), differs(swap(3, 4, 0, 8, 7), 0)}},
		{"miscompare at the second block", true, []*Op{write(1, 2, 0, 1, 7), differs(swap(3, 4, 0, 8, 7, 7), 1)}},
		{"miscompare at the wrong block", false, []*Op{write(1, 2, 0, 1, 7), differs(swap(3, 4, 0, 8, 7, 7), 0)}},
		{"miscompare that wrote", false, []*Op{differs(swap(1, 2, 0, 8, 7), 0), read(5, 6, 0, 8)}},
		{"two compares with one value", false, []*Op{write(1, 2, 0, 1, 7), swap(3, 8, 0, 8, 7), swap(4, 7, 0, 9, 7)}},
		{"an open compare with another value", true, []*Op{write(1, 2, 0, 1, 7), open(swap(3, 4, 0, 8, 6)), read(5, 6, 0, 7)}},
		{"an open compare that took effect", true, []*Op{write(1, 2, 0, 1, 7), open(swap(3, Forever, 0, 8, 7)), read(5, 6, 0, 8)}},
		{"an open compare that can not have written", false, []*Op{open(swap(3, Forever, 0, 8, 7)), read(5, 6, 0, 8)}},
		{"unmap", true, []*Op{write(1, 2, 0, 3, 7), unmap(3, 4, 1, 1), read(5, 6, 0, 7, 0, 7)}},
		{"unmap without an effect", false, []*Op{write(1, 2, 0, 3, 7), unmap(3, 4, 1, 1), read(5, 6, 0, 7, 7, 7)}},
		{"a stale read far away", false, []*Op{write(1, 2, 1<<40, 1, 7), read(3, 4, 1<<40, 0), read(3, 4, 0, 0)}},
	} {
		err := Check(c.ops, time.Minute)
		if c.right && err != nil || !c.right && !errors.Is(err, ErrWrong) {
			t.Errorf("%s: %v%s", c.name, err, text(c.ops))
		}
	}
}

// TestTimeLimit: a history that takes too long is neither right nor wrong.
func TestTimeLimit(t *testing.T) {
	var history []*Op
	for i := range 200 {
		history = append(history, write(int64(i), 1000, 0, 1, uint64(i+1)))
	}
	history = append(history, read(2000, 2001, 0, 999))
	if err := Check(history, 20*time.Millisecond); !errors.Is(err, ErrUnchecked) {
		t.Error(err)
	}
}

// explained tells whether some order of the remaining operations explains all answers. It tries all orders, with and
// without an effect of each open operation.
func explained(left []*Op, c content) bool {
	if len(left) == 0 {
		return true
	}
	for i, o := range left {
		if slices.ContainsFunc(left, func(before *Op) bool { return before.Return < o.Call }) {
			continue
		}
		rest := slices.Delete(slices.Clone(left), i, i+1)
		if o.Open && explained(rest, c) {
			return true
		}
		if after, ok := o.step(c, 0); ok && explained(rest, after) {
			return true
		}
	}
	return false
}

// random returns a history of a few operations. Most answers are those of one order of the operations.
func random(r *rand.Rand) (history []*Op) {
	const blocks = 3
	now := make(content, blocks)
	for i, at := range r.Perm(7)[:2+r.IntN(4)] {
		o := &Op{Kind: Kind(r.IntN(4)), First: r.IntN(blocks), Value: uint64(i + 1), Call: int64(10*at - r.IntN(25)), Return: int64(10*at + 1 + r.IntN(25))}
		o.N = 1 + r.IntN(blocks-o.First)
		have := now[o.First : o.First+o.N]
		switch o.Kind {
		case Read:
			o.Seen = slices.Clone(have)
		case CompareAndWrite:
			o.Expect = slices.Clone(have)
			if r.IntN(2) == 0 {
				o.Differs = r.IntN(o.N)
				o.Miscompare = true
				o.Expect[o.Differs] += 9
			}
		}
		o.Open = o.Kind != Read && r.IntN(4) == 0
		if o.Open && r.IntN(2) == 0 {
			o.Return = Forever
		}
		if after, ok := o.step(now, 0); ok && (!o.Open || r.IntN(2) == 0) {
			now = after
		}
		history = append(history, o)
	}
	return history
}

// TestAgainstAllOrders compares Check with a search through all orders.
func TestAgainstAllOrders(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 2))
	right := 0
	histories := 5000
	if testing.Short() {
		histories = 1000
	}
	for range histories {
		history := random(r)
		err := Check(history, time.Minute)
		want := explained(history, make(content, 3))
		if want {
			right++
		}
		if (err == nil) != want {
			t.Fatalf("%v, want %v%s", err, want, text(history))
		}
	}
	if right < histories/10 || right > histories*9/10 {
		t.Errorf("%d of %d histories are right", right, histories)
	}
}
