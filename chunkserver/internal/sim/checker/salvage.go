package checker

import (
	"errors"
	"slices"

	"github.com/ashlar-storage/ashlar/chunkserver/internal/sim/cluster"
	"github.com/ashlar-storage/ashlar/storage/linearizability"
)

// salvaged checks what a salvage has kept. Each sector has a value that was once written to it. If the survivor was
// current, its content also continues the old history, so no acknowledged write is missing.
func (k *Checker) salvaged(v *cluster.Salvage) {
	history := v.Before(k.Steps)
	for _, read := range v.Found {
		for i, value := range read.Seen {
			at := read.First + i
			wrote := func(o *cluster.Operation) bool { return o.Value == value && o.First <= at && at < o.First+o.N }
			if value != 0 && (v.Empty || !slices.ContainsFunc(history, wrote)) {
				k.Find("sector %d has the value %d after the salvage, which was never written to it", at, value)
			}
		}
	}
	if v.Current {
		for i, read := range v.Found {
			read.Call = k.Steps + uint64(2*i+1)
			history = append(history, read)
			read.Ret = read.Call + 1
		}
	}
	switch err := checkHistory(history); {
	case errors.Is(err, linearizability.ErrWrong):
		for _, o := range history {
			k.Say("%v", o)
		}
		k.Find("the history of copyset %d up to the salvage is not linearizable (%d operations)", v.Old.ID, len(history))
	case err != nil:
		k.Stats.Unchecked++
	}
}
