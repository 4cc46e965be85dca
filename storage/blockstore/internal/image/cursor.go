package image

import (
	"errors"
	"io"

	"github.com/cockroachdb/pebble/v2"

	"github.com/ashlar-storage/ashlar/storage/blockstore/internal/disk"
	"github.com/ashlar-storage/ashlar/storage/blockstore/internal/extent"
)

// leafCursor reads the leaves of a frozen content in order.
type leafCursor struct {
	src *Source
	// it reads the index. It has no position until begun is set.
	it    *pebble.Iterator
	begun bool
	// changed has the leaves that are newer than the index and have yet to be read.
	changed []extent.Link
	// fromIndex is the buffer for a leaf from the index.
	fromIndex extent.Leaf
}

// next returns the next non-empty leaf, which is valid until the next call, or io.EOF.
func (c *leafCursor) next() (extent.LeafID, *extent.Leaf, error) {
	if !c.begun {
		c.begun = true
		c.it.First()
	}
	for {
		id, inIndex, err := c.peekIndex()
		if err != nil {
			return id, nil, err
		}
		order := 1 // which comes first: -1 the index, 0 both, 1 the changed leaves
		switch {
		case !inIndex && len(c.changed) == 0:
			return id, nil, io.EOF
		case inIndex && len(c.changed) == 0:
			order = -1
		case inIndex:
			order = id.Compare(c.changed[0].ID)
		}

		l := &c.fromIndex
		if order >= 0 {
			id, l = c.changed[0].ID, c.changed[0].Leaf
			c.changed = c.changed[1:]
		} else if err := l.Parse(c.it.Value()); err != nil {
			return id, nil, err
		}
		if order <= 0 {
			c.it.Next()
		}
		if !l.Empty() {
			return id, l, nil
		}
	}
}

// peekIndex skips deleted volumes, and returns the next leaf in the index if there is one.
func (c *leafCursor) peekIndex() (id extent.LeafID, ok bool, err error) {
	for c.it.Valid() {
		if _, id, err = extent.ParseLeafKey(c.it.Key()); err != nil {
			return id, false, err
		}
		if _, void := c.src.Void[id.Chunk.Volume]; !void {
			return id, true, nil
		}
		_, end := extent.VolumeRange(c.src.Incarnation, id.Chunk.Volume)
		c.it.SeekGE(end)
	}
	if err := c.it.Error(); err != nil {
		return id, false, disk.WrapIndex(err)
	}
	return id, false, nil
}

// nextLink is like next, but returns a copy under the ID of the newest version that has it.
func (c *leafCursor) nextLink() (extent.Link, error) {
	id, l, err := c.next()
	if err != nil {
		return extent.Link{}, err
	}
	return c.src.Versions[id.Chunk.Volume].Link(id, l.Clone(0, 0)), nil
}

// chainCursor groups leaves by place.
type chainCursor struct {
	// source returns the leaves in order, and then io.EOF.
	source func() (extent.Link, error)
	// ahead is the first leaf of the next place, if it has been read.
	ahead extent.Link
}

// next returns the leaves of the next place, or nil after the last.
func (c *chainCursor) next() (extent.Chain, error) {
	var chain extent.Chain
	if c.ahead.Leaf != nil {
		chain = append(chain, c.ahead)
		c.ahead = extent.Link{}
	}
	for {
		k, err := c.source()
		switch {
		case errors.Is(err, io.EOF):
			return chain, nil
		case err != nil:
			return nil, err
		case chain != nil && chain.Place() != k.ID.Head():
			c.ahead = k
			return chain, nil
		}
		chain = append(chain, k)
	}
}

// follower reads the places of one content in step with those of another.
type follower struct {
	// source returns the places in order, and then nil.
	source func() (extent.Chain, error)
	// ahead is the next place, if it has been read. ended is set after the last.
	ahead extent.Chain
	ended bool
}

// seek returns the leaves of a place, or nil if it has none. It passes the places before that one to skipped.
func (f *follower) seek(place extent.LeafID, skipped func(extent.Chain) error) (extent.Chain, error) {
	for !f.ended {
		if f.ahead == nil {
			var err error
			if f.ahead, err = f.source(); err != nil {
				return nil, err
			}
			f.ended = f.ahead == nil
			continue
		}

		c := f.ahead
		order := c.Place().Compare(place)
		if order > 0 {
			break
		}
		f.ahead = nil
		if order == 0 {
			return c, nil
		}
		if err := skipped(c); err != nil {
			return nil, err
		}
	}
	return nil, nil
}
