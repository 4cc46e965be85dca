package volume

import (
	"testing"

	"github.com/ashlar-storage/ashlar/storage/chunkwire"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// TestRepetitionIsLeft: a request began under generation 1 and was repeated under 2 when its operation was cancelled. That the copyset knows
// generation 2 does not keep the repetition from taking effect.
func TestRepetitionIsLeft(t *testing.T) {
	h := New(nil, nil, 1, nil).Open(&layout.Map{}, "iqn.a", 0, nil)
	at := func(g layout.Generation) layout.Fence { return layout.Fence{Epoch: 1, Generation: g} }
	c := h.claimLocked(1)
	c.open = 1
	c.settle(&piece{sent: true, request: chunkwire.Request{Fence: at(1)}}, at(2))
	h.confirmed(c, at(2))
	if c.left != at(2) {
		t.Errorf("left %v after generation 2 was confirmed", c.left)
	}
	h.confirmed(c, at(3))
	if c.left != (layout.Fence{}) {
		t.Errorf("left %v after generation 3 was confirmed", c.left)
	}
}
