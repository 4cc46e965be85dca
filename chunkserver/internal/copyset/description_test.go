package copyset

import (
	"testing"

	"github.com/ashlar-storage/ashlar/storage/layout"
)

// noData is the Data of a replica that only deletes volumes.
type noData struct{ Data }

func (noData) DeleteVolume(layout.VolumeID) error { return nil }

// TestDescription: the description with the highest fence stays, across restarts, until the volume is deleted.
func TestDescription(t *testing.T) {
	describe := func(epoch layout.Epoch, generation layout.Generation, text string) Command {
		return Command{Op: OpDescribe, Fence: layout.Fence{Epoch: epoch, Generation: generation}, Payload: []byte(text)}
	}
	s := New(nil, 0, 0)
	for i, step := range []struct {
		command Command
		code    Code
		want    string
	}{
		{describe(5, 2, "first"), OK, "first"},
		{describe(5, 2, "first"), OK, "first"},
		{describe(5, 1, "delayed"), StaleFence, "first"},
		{describe(6, 1, "of the next term"), OK, "of the next term"},
		{describe(5, 9, "of a deposed metaserver"), StaleFence, "of the next term"},
		{describe(7, 1, ""), Invalid, "of the next term"},
		{Command{Op: OpDeleteVolume}, OK, ""},
		{describe(8, 1, "too late"), StaleAccess, ""},
	} {
		step.command.Chunk.Volume = 1
		result, err := s.Apply(uint64(i+1), 1, step.command.AppendTo(nil), noData{})
		if err != nil || result.Outcome.Code != step.code {
			t.Fatalf("step %d: %v, %v", i, result.Outcome, err)
		}

		size := s.Size()
		s, err = Unmarshal(s.Marshal())
		if err != nil || s.Size() != size {
			t.Fatalf("step %d: the state had %d bytes, and cannot be loaded again: %v", i, size, err)
		}
		if volumes, _ := s.Inspect(1, 1); string(volumes[0].Description) != step.want {
			t.Errorf("step %d: the description is %q, want %q", i, volumes[0].Description, step.want)
		}
	}
}
