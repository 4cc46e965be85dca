// Package linearizability checks the results that concurrent clients got from a block device. Each block is a register.
// A history is correct if the operations can be ordered, each between its call and its return, so as to explain all
// results. Only tests and simulations use this package.
//
//	[call ─── write 7 to blocks 3+2 ─── return]
//	         [call ─ read 2+4: 0 7 7 0 ─ return]                 right: the write took effect before the read
//	                                  [call ─ read 3: 0 ─ return]  wrong: the block had 7 before
//	   [call ─ compare 3 with 7, write 9 ─ … no response            it takes effect before Return, or never
//
// An operation on several blocks is atomic. A test gives each write a unique value and stores it in the block's bytes,
// so a read reveals which write it saw.
package linearizability

import (
	"cmp"
	"errors"
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/anishathalye/porcupine"
)

// Kind is the kind of an operation.
type Kind uint8

// The kinds of operations.
const (
	Read Kind = iota
	Write
	Unmap // sets the blocks to 0
	CompareAndWrite
)

func (k Kind) String() string { return [...]string{"read", "write", "unmap", "compare and write"}[k] }

// Forever is the Return of an operation that got no response and may take effect at any later time.
const Forever = math.MaxInt64

// Op is one operation of a history, on N blocks starting at First.
type Op struct {
	Kind     Kind
	First, N int
	// Value is written to each block.
	Value uint64
	// Expect are the values that a compare and write compares with, Seen the values that a read saw: one for each block.
	Expect, Seen []uint64
	// Miscompare is set if a compare and write found a different value. Differs is the number of equal blocks before
	// the mismatch.
	Miscompare bool
	Differs    int
	// Open is set if there was no response. The operation takes effect before Return, or never.
	Open bool
	// Call and Return are the times of the request and its response, on a clock that all clients share.
	Call, Return int64
}

func (o *Op) String() string {
	s := fmt.Sprintf("[%d %d] %v %d+%d", o.Call, o.Return, o.Kind, o.First, o.N)
	switch {
	case o.Kind == Read:
		s += fmt.Sprintf(": %v", o.Seen)
	case o.Kind == Write:
		s += fmt.Sprintf(": %d", o.Value)
	case o.Kind == CompareAndWrite && o.Miscompare:
		s += fmt.Sprintf(": %d if %v, which differs at %d", o.Value, o.Expect, o.Differs)
	case o.Kind == CompareAndWrite:
		s += fmt.Sprintf(": %d if %v", o.Value, o.Expect)
	}
	if o.Open {
		s += ", no answer"
	}
	return s
}

// The errors of Check.
var (
	// ErrWrong means that no order of the operations explains the results.
	ErrWrong = errors.New("the history is not linearizable")
	// ErrUnchecked means that the check ran out of time.
	ErrUnchecked = errors.New("the history takes too long to check")
)

// Check returns nil if a history is linearizable. All blocks start at 0. limit bounds the duration of the check.
func Check(history []*Op, limit time.Duration) error {
	end := time.Now().Add(limit)
	var unchecked error
	for _, p := range split(history) {
		ops := make([]porcupine.Operation, len(p.ops))
		for i, o := range p.ops {
			ops[i] = porcupine.Operation{ClientId: i, Input: o, Call: o.Call, Return: o.Return}
		}
		where := fmt.Sprintf("%d operations on blocks %d to %d", len(ops), p.first, p.end-1)
		switch porcupine.CheckOperationsTimeout(p.model(), ops, max(time.Until(end), 1)) {
		case porcupine.Illegal:
			return fmt.Errorf("%s: %w", where, ErrWrong)
		case porcupine.Unknown:
			unchecked = fmt.Errorf("%s: %w", where, ErrUnchecked)
		}
	}
	return unchecked
}

// part is a range of blocks and the operations on it. No operation spans two parts.
type part struct {
	first, end int
	ops        []*Op
}

// split divides a history into the smallest parts that can be checked independently.
func split(history []*Op) (parts []*part) {
	history = slices.Clone(history)
	slices.SortStableFunc(history, func(a, b *Op) int { return cmp.Compare(a.First, b.First) })
	for _, o := range history {
		if len(parts) == 0 || o.First >= parts[len(parts)-1].end {
			parts = append(parts, &part{first: o.First, end: o.First + 1})
		}
		p := parts[len(parts)-1]
		p.ops = append(p.ops, o)
		p.end = max(p.end, o.First+o.N)
	}
	return parts
}

// content has the value of each block of a part.
type content []uint64

// contents are the possible contents. There are several while the effect of an operation without a response is
// undecided.
type contents []content

func (cs contents) has(c content) bool {
	return slices.ContainsFunc(cs, func(o content) bool { return slices.Equal(o, c) })
}

func (cs contents) hash() (sum uint64) {
	for _, c := range cs { // in any order
		h := uint64(14695981039346656037)
		for _, v := range c {
			h = (h ^ v) * 1099511628211
		}
		sum ^= h
	}
	return sum
}

// model is the sequential specification of the blocks of a part.
func (p *part) model() porcupine.Model {
	return porcupine.Model{
		Init: func() any { return contents{make(content, p.end-p.first)} },
		Step: func(state, input, _ any) (bool, any) {
			next := input.(*Op).next(state.(contents), p.first)
			return len(next) > 0, next
		},
		Equal: func(a, b any) bool {
			x := a.(contents)
			y := b.(contents)
			return len(x) == len(y) && !slices.ContainsFunc(x, func(c content) bool { return !y.has(c) })
		},
		Hash: func(state any) uint64 { return state.(contents).hash() },
	}
}

// next returns the possible contents after the operation, or none if its outcome is impossible.
func (o *Op) next(cs contents, first int) (out contents) {
	for _, c := range cs {
		after, ok := o.step(c, first)
		if ok && !out.has(after) {
			out = append(out, after)
		}
		// With Forever, an operation without an effect is one that comes last: no other sees it.
		if o.Open && o.Return != Forever && !out.has(c) {
			out = append(out, c)
		}
	}
	return out
}

// step applies the operation to c, the content of the blocks starting at first, without modifying c. ok is false if the
// operation's outcome is impossible.
func (o *Op) step(c content, first int) (after content, ok bool) {
	from := o.First - first
	at := c[from : from+o.N]
	switch o.Kind {
	case Read:
		return c, slices.Equal(at, o.Seen)
	case CompareAndWrite:
		equal := 0
		for equal < o.N && at[equal] == o.Expect[equal] {
			equal++
		}
		switch {
		case o.Open && equal < o.N:
			return c, true
		case !o.Open && o.Miscompare:
			return c, equal < o.N && equal == o.Differs
		case equal < o.N:
			return c, false
		}
	}
	value := o.Value
	if o.Kind == Unmap {
		value = 0
	}
	after = slices.Clone(c)
	for i := range o.N {
		after[from+i] = value
	}
	return after, true
}
