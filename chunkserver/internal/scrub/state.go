package scrub

import (
	"cmp"
	"encoding/json"
	"fmt"
	"slices"
	"time"

	"github.com/ashlar-storage/ashlar/storage/blockstore"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

const (
	// findingsMax bounds the findings that are remembered.
	findingsMax = 100
	// badMax limits the remembered unrepaired blocks. The next pass finds the others again.
	badMax = 1000
)

// Place is a block of a copyset. The zero Place is before all others.
type Place struct {
	Copyset layout.CopysetID `json:"copyset"`
	Volume  layout.VolumeID  `json:"volume"`
	Chunk   uint32           `json:"chunk"`
	Block   uint32           `json:"block"`
	// Version is the newest version that has the block if the current content does not own it, and 0 otherwise.
	Version uint64 `json:"version,omitempty"`
}

func placeOf(e *blockstore.ChecksumError) Place {
	return Place{e.Copyset, e.Chunk.Volume, e.Chunk.Index, e.Block, e.Version}
}

func (p Place) chunk() layout.ChunkID { return layout.ChunkID{Volume: p.Volume, Index: p.Chunk} }

// compareChunk orders places by copyset and chunk.
func (p Place) compareChunk(o Place) int {
	return cmp.Or(cmp.Compare(p.Copyset, o.Copyset), cmp.Compare(p.Volume, o.Volume), cmp.Compare(p.Chunk, o.Chunk))
}

func (p Place) String() string {
	s := fmt.Sprintf("copyset %d, chunk %v, block %d", p.Copyset, p.chunk(), p.Block)
	if p.Version != 0 {
		s += fmt.Sprintf(" of version %d", p.Version)
	}
	return s
}

// Tally counts the blocks of one pass.
type Tally struct {
	// Verified counts the blocks read, and Damaged those that failed their checksum or were unreadable. Of the damaged
	// blocks, Repaired got a good copy or were overwritten or freed meanwhile, and Unrepairable did not.
	Verified     int64 `json:"verified_blocks"`
	Damaged      int64 `json:"damaged_blocks"`
	Repaired     int64 `json:"repaired_blocks"`
	Unrepairable int64 `json:"unrepairable_blocks"`
	// Skipped is the number of chunks whose extent map could not be read.
	Skipped int64 `json:"skipped_chunks"`
}

// add counts a damaged block.
func (t *Tally) add(f Finding) {
	t.Damaged++
	if f.Repaired {
		t.Repaired++
	} else {
		t.Unrepairable++
	}
}

// Finding is a damaged block.
type Finding struct {
	Place
	Time     time.Time `json:"time"`
	Repaired bool      `json:"repaired"`
	// Pass is the last pass that found the block, Problem describes the damage, and Error is the reason why the repair
	// failed.
	Pass    uint64 `json:"pass"`
	Problem string `json:"problem"`
	Error   string `json:"error"`
}

// State is kept across restarts. Times are zero when their event never happened.
type State struct {
	// Pass is the number of the current pass, or of the last one if none is running. Asked is set if it was requested,
	// not scheduled.
	Pass    uint64    `json:"pass"`
	Running bool      `json:"running"`
	Asked   bool      `json:"asked"`
	Began   time.Time `json:"began"`
	// At is where the pass resumes.
	At    Place `json:"at"`
	Tally Tally `json:"tally"`
	// LastPass is the number of the last complete pass, Ended its end time and Last its counts.
	LastPass uint64    `json:"last_pass"`
	Ended    time.Time `json:"last_ended"`
	Last     Tally     `json:"last"`
	// Findings has the latest findings, oldest first. Bad lists the blocks that are still damaged, in retry order.
	Findings []Finding `json:"findings"`
	Bad      []Finding `json:"unrepairable"`
}

func parse(b []byte) (State, error) {
	var st State
	if err := json.Unmarshal(b, &st); err != nil {
		return State{}, fmt.Errorf("scrub: state: %w", err)
	}
	return st, nil
}

func (st *State) encode() []byte {
	b, err := json.Marshal(st)
	if err != nil {
		panic("scrub: " + err.Error()) // every field can be marshaled
	}
	return b
}

// clone returns a copy that shares nothing with st.
func (st *State) clone() State {
	c := *st
	c.Findings, c.Bad = slices.Clone(st.Findings), slices.Clone(st.Bad)
	return c
}

// begin starts a pass.
func (st *State) begin(now time.Time, asked bool) {
	st.Pass++
	st.Running = true
	st.Asked = asked
	st.Began = now
	st.At = Place{}
	st.Tally = Tally{}
}

// end finishes the pass. Bad blocks that it did not find damaged are healthy or gone, unless it skipped a chunk.
func (st *State) end(now time.Time) {
	st.Running = false
	st.At = Place{}
	st.LastPass = st.Pass
	st.Ended = now
	st.Last = st.Tally
	if st.Tally.Skipped == 0 {
		st.Bad = slices.DeleteFunc(st.Bad, func(f Finding) bool { return f.Pass < st.Pass })
	}
}

// note remembers a finding.
func (st *State) note(f Finding) {
	if len(st.Findings) >= findingsMax {
		st.Findings = slices.Delete(st.Findings, 0, len(st.Findings)-findingsMax+1)
	}
	st.Findings = append(st.Findings, f)
	st.forget(f.Place)
	if !f.Repaired && len(st.Bad) < badMax {
		st.Bad = append(st.Bad, f)
	}
}

// forget removes a block from Bad.
func (st *State) forget(p Place) {
	st.Bad = slices.DeleteFunc(st.Bad, func(f Finding) bool { return f.Place == p })
}

// later moves a damaged block to the end of Bad.
func (st *State) later(p Place) {
	if i := slices.IndexFunc(st.Bad, func(f Finding) bool { return f.Place == p }); i >= 0 {
		f := st.Bad[i]
		st.Bad = append(slices.Delete(st.Bad, i, i+1), f)
	}
}

// markRepaired removes a block from Bad, because it is healthy or gone.
func (st *State) markRepaired(p Place) {
	st.forget(p)
	for i := range st.Findings {
		if f := &st.Findings[i]; f.Place == p {
			f.Repaired = true
			f.Error = ""
		}
	}
}
