package checker

import (
	"time"

	"github.com/ashlar-storage/ashlar/chunkserver/internal/copyset"
	"github.com/ashlar-storage/ashlar/chunkserver/internal/sim/cluster"
	"github.com/ashlar-storage/ashlar/storage/linearizability"
)

// register returns an operation as package linearizability knows it. A sector is one block there.
func register(o *cluster.Operation) *linearizability.Op {
	m := &linearizability.Op{
		First: o.First, N: o.N, Value: uint64(o.Value), Expect: wide(o.Expect), Seen: wide(o.Seen), Miscompare: o.Out.Code != copyset.OK,
		Differs: int(o.Out.Offset) / copyset.SectorSize, Open: o.Maybe, Call: int64(o.Call), Return: int64(o.Ret),
	}
	switch o.Kind {
	case copyset.OpWrite:
		m.Kind = linearizability.Write
	case copyset.OpCompareAndWrite:
		m.Kind = linearizability.CompareAndWrite
	case copyset.OpWriteZeroes:
		m.Kind = linearizability.Unmap
	case copyset.OpDiscard: // whole blocks only
		m.Kind = linearizability.Unmap
		m.First = (o.First + cluster.BlockSectors - 1) / cluster.BlockSectors * cluster.BlockSectors
		m.N = max((o.First+o.N)/cluster.BlockSectors*cluster.BlockSectors-m.First, 0)
	}
	return m
}

func wide(values []uint32) []uint64 {
	out := make([]uint64, len(values))
	for i, v := range values {
		out[i] = uint64(v)
	}
	return out
}

// checkTime bounds the check of one history. A history that takes longer counts as unchecked.
const checkTime = 10 * time.Second

// checkHistory reports whether the history is linearizable; see linearizability.Check.
func checkHistory(history []*cluster.Operation) error {
	ops := make([]*linearizability.Op, len(history))
	for i, o := range history {
		ops[i] = register(o)
	}
	return linearizability.Check(ops, checkTime)
}
