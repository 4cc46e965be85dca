package copyset

import (
	"bytes"
	"runtime"
	"testing"

	"github.com/ashlar-storage/ashlar/storage/layout"
)

func heapInUse() int {
	runtime.GC()
	var m runtime.MemStats
	runtime.ReadMemStats(&m)
	return int(m.HeapAlloc)
}

// TestMemoryOfVolumes: a state and its checkpoint hold each description once, also after a change and after a restart.
func TestMemoryOfVolumes(t *testing.T) {
	const volumes, descriptionBytes, overheadMax = 5000, 1000, 400
	text := func(id layout.VolumeID, epoch layout.Epoch) []byte {
		return bytes.Repeat([]byte{byte(id), byte(epoch)}, descriptionBytes/2)
	}
	before := heapInUse()
	s := New(nil, 0, 0)
	var stored []byte
	check := func(when string, epoch layout.Epoch) {
		t.Helper()
		s.View()
		overhead := (heapInUse()-before)/volumes - descriptionBytes
		if overhead > overheadMax {
			t.Errorf("%s: a volume takes %d bytes besides its description, want at most %d", when, overhead, overheadMax)
		}
		if !bytes.Equal(s.Marshal(), stored) {
			t.Errorf("%s: the state differs from its checkpoint", when)
		}
		all, _ := s.Inspect(0, volumes*descriptionBytes)
		for _, v := range all {
			if !bytes.Equal(v.Description, text(v.ID, epoch)) {
				t.Fatalf("%s: volume %d has another description", when, v.ID)
			}
		}
	}

	for epoch := layout.Epoch(1); epoch <= 2; epoch++ {
		for id := layout.VolumeID(1); id <= volumes; id++ {
			c := Command{Op: OpDescribe, Chunk: layout.ChunkID{Volume: id}, Fence: layout.Fence{Epoch: epoch}, Payload: text(id, epoch)}
			result, err := s.Apply(s.index+1, 1, c.AppendTo(nil), noData{})
			if err != nil || result.Outcome.Code != OK {
				t.Fatal(result.Outcome, err)
			}
		}
		stored = s.Checkpoint()
		check("after a checkpoint", epoch)
	}
	s, err := Unmarshal(stored)
	if err != nil {
		t.Fatal(err)
	}
	check("after a restart", 2)
}

// TestMemoryOfFences checks the figure in docs/reference/sizing.md for a volume that one host has used.
func TestMemoryOfFences(t *testing.T) {
	const volumes, bytesMax = 5000, 1 << 10
	before := heapInUse()
	s := New(nil, 0, 0)
	for id := layout.VolumeID(1); id <= volumes; id++ {
		c := Command{Op: OpRaise, Chunk: layout.ChunkID{Volume: id}, Initiator: 1, Fence: layout.Fence{Epoch: 1}, Access: 1}
		result, err := s.Apply(s.index+1, 1, c.AppendTo(nil), noData{})
		if err != nil || result.Outcome.Code != OK {
			t.Fatal(result.Outcome, err)
		}
	}
	s.View()
	stored := s.Checkpoint()
	each := (heapInUse() - before) / volumes
	if each > bytesMax {
		t.Errorf("a volume takes %d bytes, want at most %d", each, bytesMax)
	}
	runtime.KeepAlive([]any{s, stored})
}
