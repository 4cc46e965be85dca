package scsi

import (
	"bytes"
	"testing"

	"github.com/ashlar-storage/ashlar/gateway/internal/scsi/thirdparty"
)

// TestDeclinedResult: the result of a declined copy replaces that of an earlier one with its list identifier. A host that
// asks for it must not get the earlier token.
func TestDeclinedResult(t *testing.T) {
	r := newCopyRig(t, 512, 512)
	token := r.populate(1, thirdparty.Range{Blocks: 8})
	r.limit()
	list := appendRanges(make([]byte, 16), 14, []thirdparty.Range{{LBA: 8, Blocks: 8}})
	c := r.arrive(fromHex(t, cdbCopyOut(0x10, 1, len(list))), list)
	c.Decline()
	if err := r.nexus.Execute(t.Context(), c); err != nil {
		t.Fatal(err)
	}
	wantSense(t, c, 0x055503)
	const failed = 0x02 // COPY OPERATION STATUS
	if got := r.good("84 07 00000001 00000000 0000FFFF 00 00"); got[5] != failed || bytes.Contains(got, token[:]) {
		t.Errorf("status %#x, with the earlier token: %v", got[5], bytes.Contains(got, token[:]))
	}
}
