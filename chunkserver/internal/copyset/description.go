package copyset

import (
	"bytes"
	"errors"
	"slices"

	"github.com/ashlar-storage/ashlar/storage/layout"
)

// A few copysets of each volume store its description, from which a metaserver learns the volume's layout after older
// metadata was restored. The copyset does not interpret it.
//
// Invariants:
//
//  1. OpDescribe replaces a description only with one that has a higher fence, so a delayed request changes nothing.
//  2. A description is kept until its volume is deleted. Holds, seals and salvages do not affect it.

// description is the zero value if the volume has none. data is never modified.
type description struct {
	fence layout.Fence
	data  []byte
}

// validateDescribe is Validate for OpDescribe.
func (c *Command) validateDescribe() error {
	switch {
	case c.Chunk.Volume == 0 || c.Fence.Epoch == 0 || len(c.CRCs) != 0:
		return errors.New("description without a volume or a fence")
	case len(c.Payload) == 0 || len(c.Payload) > layout.DescriptionMax:
		return errors.New("description that is empty or too large")
	}
	return nil
}

// storeDescription runs an OpDescribe.
func (s *State) storeDescription(c *Command) Outcome {
	v := s.volume(c.Chunk.Volume)
	switch c.Fence.Compare(v.description.fence) {
	case -1:
		return Outcome{Code: StaleFence, Fence: v.description.fence}
	case 1:
		s.setDescription(v, description{c.Fence, bytes.Clone(c.Payload)})
	}
	return Outcome{Code: OK}
}

func (s *State) setDescription(v *volume, d description) {
	s.bytes += len(d.data) - len(v.description.data)
	v.description = d
}

// encodedDescription says where an encoding has the data of a description.
type encodedDescription struct {
	of     *description
	offset int
}

func (e *encoder) description(d *description) {
	e.u(uint64(len(d.data)))
	if len(d.data) > 0 {
		e.u(uint64(d.fence.Epoch), uint64(d.fence.Generation))
		e.descriptions = append(e.descriptions, encodedDescription{d, len(e.b)})
		e.b = append(e.b, d.data...)
	}
}

func (d *decoder) description() description {
	n := d.count(1)
	if n == 0 {
		return description{}
	}
	fence := layout.Fence{Epoch: layout.Epoch(d.u()), Generation: layout.Generation(d.u())}
	return description{fence, slices.Clip(d.bytes(int(n)))}
}
