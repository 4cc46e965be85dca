package volumes

import (
	"cmp"
	"maps"
	"slices"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/volume"
)

// waitsMax bounds the commands in one report.
const waitsMax = 4096

// waitKind is what the commands have in common of which only the oldest is reported.
type waitKind struct {
	volume        layout.VolumeID
	read, aborted bool
}

// Waits returns the report about the commands that make no progress. Call it about once a second.
//
// A command reaches its backend only when it has its data and has passed its volume's limit, and a long one, such as
// EXTENDED COPY, consists of many short operations. So none of that counts as waiting.
func (bs *backends) Waits() *metav1.Waits {
	bs.mu.Lock()
	open := slices.Collect(maps.Values(bs.mu.open))
	bs.mu.Unlock()

	oldest := map[waitKind]volume.Wait{}
	for _, b := range open {
		h, err := b.open()
		if err != nil {
			continue
		}
		for _, w := range h.Waits() {
			if kind := (waitKind{b.volume, w.Read, w.Aborted}); w.Age > oldest[kind].Age {
				oldest[kind] = w
			}
		}
	}

	var all []*metav1.WaitingCommand
	for kind, w := range oldest {
		all = append(all, &metav1.WaitingCommand{
			Volume: uint64(kind.volume), Read: w.Read, AgeMs: uint64(w.Age.Milliseconds()),
			Aborted: w.Aborted, AbortedMs: uint64(w.AbortedFor.Milliseconds()), Copyset: uint64(w.Copyset),
		})
	}
	slices.SortFunc(all, func(a, b *metav1.WaitingCommand) int { return cmp.Compare(b.GetAgeMs(), a.GetAgeMs()) })
	return &metav1.Waits{Commands: all[:min(len(all), waitsMax)]}
}
