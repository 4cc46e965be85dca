package checker

import (
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/anishathalye/porcupine"

	"github.com/ashlar-storage/ashlar/chunkserver/internal/copyset"
	"github.com/ashlar-storage/ashlar/storage/linearizability"
)

// oracle judges the same histories by search. Its state is what the block may hold.
var oracle = porcupine.Model{
	Init: func() any { return []holding{{}} },
	Step: func(state, input, _ any) (bool, any) {
		a := input.(*access)
		next := []holding(nil)
		for _, last := range state.([]holding) {
			if n, ok := a.step(last); ok && !slices.Contains(next, n) {
				next = append(next, n)
			}
			if a.Maybe && !slices.Contains(next, last) {
				next = append(next, last)
			}
		}
		return len(next) > 0, next
	},
	Equal: func(a, b any) bool {
		x := a.([]holding)
		y := b.([]holding)
		return len(x) == len(y) && !slices.ContainsFunc(x, func(h holding) bool { return !slices.Contains(y, h) })
	},
}

func judge(block []*access) bool {
	ops := make([]porcupine.Operation, len(block))
	for i, a := range block {
		ops[i] = porcupine.Operation{ClientId: i, Input: a, Call: int64(a.Call), Return: int64(a.Ret)}
	}
	return porcupine.CheckOperations(oracle, ops)
}

// random makes a history of which the outcomes are drawn, mostly so that they fit an order of the calls.
func random(r *rand.Rand) []*access {
	moments := r.Perm(40)
	var out []*access
	var last holding
	for i := range 2 + r.IntN(8) {
		call := uint64(moments[2*i]) + 1
		ret := uint64(moments[2*i+1]) + 1
		a := &access{Initiator: r.IntN(2), Call: min(call, ret), Ret: max(call, ret), Value: uint32(r.IntN(3)), Expect: uint32(r.IntN(3))}
		switch r.IntN(3) {
		case 1:
			a.Kind, a.Maybe = copyset.OpWrite, r.IntN(2) == 0
		case 2:
			a.Kind, a.Maybe = copyset.OpCompareAndWrite, r.IntN(2) == 0
			if len(out) > 0 {
				if o := out[r.IntN(len(out))]; o.Kind == a.Kind && o.Maybe {
					a.Initiator = o.Initiator
					a.Expect = o.Expect
					a.Value = o.Value
					if o.Ret < a.Call {
						a.Repeats = o
					}
				}
			}
			a.Known = uint64(r.IntN(100))
			a.Miscompare = a.Expect != last.value && (!a.Maybe || r.IntN(2) == 0) // a lost response may have been a miscompare
		default:
			a.Seen = last.value
			a.Value = 0
		}
		if r.IntN(8) == 0 {
			a.Seen = uint32(r.IntN(3))
		}
		if n, ok := a.step(last); ok && (!a.Maybe || r.IntN(2) == 0) {
			last = n
		}
		out = append(out, a)
	}
	return out
}

// TestRegisterAgainstSearch compares CheckRegister with an exhaustive search.
func TestRegisterAgainstSearch(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 2))
	right := 0
	for range 20000 {
		h := random(r)
		got := checkRegister(h)
		want := judge(h)
		if want {
			right++
		}
		if got.GaveUp || (got.Wrong == nil) != want {
			var b strings.Builder
			for _, a := range h {
				b.WriteString("\n" + a.String())
			}
			t.Fatalf("%+v, want %v%s", got, want, b.String())
		}
	}
	t.Logf("%d are linearizable", right)
}

// TestLostMiscompare: a lost command that wrote nothing cannot stand for an equal one that wrote.
func TestLostMiscompare(t *testing.T) {
	block := []*access{
		{Kind: copyset.OpCompareAndWrite, Initiator: 1, Value: 1, Miscompare: true, Maybe: true, Call: 1, Ret: 5},
		{Kind: copyset.OpCompareAndWrite, Initiator: 1, Value: 1, Maybe: true, Call: 2, Ret: 6},
		{Kind: copyset.OpCompareAndWrite, Initiator: 2, Value: 1, Miscompare: true, Call: 3, Ret: 4},
	}
	if got := checkRegister(block); !judge(block) || got.GaveUp || got.Wrong != nil {
		t.Errorf("%+v; the search finds it linearizable: %v", got, judge(block))
	}
}

// TestRegisterAgainstLinearizability: without repeated commands, checkRegister and package linearizability agree.
func TestRegisterAgainstLinearizability(t *testing.T) {
	kinds := map[copyset.Op]linearizability.Kind{copyset.OpWrite: linearizability.Write, copyset.OpCompareAndWrite: linearizability.CompareAndWrite}
	r := rand.New(rand.NewPCG(3, 4))
	right := 0
	for range 5000 {
		block := random(r)
		ops := make([]*linearizability.Op, len(block))
		for i, a := range block {
			a.Known = 0
			a.Repeats = nil
			a.Miscompare = a.Miscompare && !a.Maybe // that package knows no outcome of an open operation
			ops[i] = &linearizability.Op{
				Kind: kinds[a.Kind], N: 1, Value: uint64(a.Value), Expect: []uint64{uint64(a.Expect)}, Seen: []uint64{uint64(a.Seen)},
				Miscompare: a.Miscompare, Open: a.Maybe, Call: int64(a.Call), Return: int64(a.Ret),
			}
		}
		err := linearizability.Check(ops, time.Minute)
		if err == nil {
			right++
		}
		if got := checkRegister(block); got.GaveUp || (got.Wrong == nil) != (err == nil) {
			t.Fatalf("%+v, and %v: %v", got, err, ops)
		}
	}
	t.Logf("%d are linearizable", right)
}
