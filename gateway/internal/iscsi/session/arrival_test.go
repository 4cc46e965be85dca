package session

import (
	"strings"
	"testing"

	"github.com/ashlar-storage/ashlar/gateway/internal/iscsi/pdu"
	"github.com/ashlar-storage/ashlar/gateway/internal/scsi"
	"github.com/ashlar-storage/ashlar/gateway/internal/scsi/lu"
	"github.com/ashlar-storage/ashlar/gateway/internal/throttle"
)

// TestWaitingWriteIsBound: a write to a volume without a limit does not outlive its mapping or a rollback, whatever it
// waits for, even after another command has taken the unit attention.
func TestWaitingWriteIsBound(t *testing.T) {
	block := []byte{0: 1, blockSize - 1: 0}
	// Each function sends the write, and returns what ends its wait.
	waits := map[string]func(*host) func(){
		"data": func(h *host) func() {
			itt := h.command(writeOf(blockSize), nil)
			return func() {
				d := pdu.DataOut{Final: true, ITT: itt, TTT: h.r2ts[0].TTT}
				check(h.send(h.conns[0], header(&d, blockSize), nil, block))
			}
		},
		"task set": func(h *host) func() {
			h.hold = true
			h.command(readOf(blockSize), nil)
			c := writeOf(blockSize)
			c.Attr = pdu.AttrOrdered
			h.command(c, block)
			return func() { h.hold = false; h.finish(pdu.ReservedTag) }
		},
		"CmdSN": func(h *host) func() {
			h.next = h.next.Next()
			h.command(writeOf(blockSize), block)
			return func() { h.next = firstSN; h.command(pdu.SCSICommand{}, nil) }
		},
	}
	remap := func(h *host, maps ...scsi.Mapping) {
		h.unmap(h.r.t, 0)
		check(h.luns.Update(maps...))
	}
	events := map[string]func(*host){
		"nothing":  func(*host) {},
		"rollback": func(h *host) { h.luns.Mappings()[0].Unit.SetContent(lu.Content{Rollbacks: 1}, diskSize) },
		"another volume": func(h *host) {
			remap(h, scsi.Mapping{Unit: h.luns.Mappings()[1].Unit, Backend: h.disk})
		},
		"mapped again": func(h *host) { remap(h, h.luns.Mappings()...) },
	}
	for waitName, wait := range waits {
		for name, event := range withHandovers(events) {
			t.Run(waitName+"/"+name, func(t *testing.T) {
				r := newLimitRig(t)
				r.limiter.SetLimit(throttle.Limit{}, 1)
				h := r.host(2)
				resume := wait(h)
				event(h)
				check(h.nexus.Execute(t.Context(), &scsi.Command{CDB: make([]byte, 6)}))
				resume()
				h.receive()
				if len(h.sent) != 0 || (r.disk.data[0] == 1) != strings.HasPrefix(name, "nothing") {
					t.Errorf("written: %v, %d commands without a status", r.disk.data[0] == 1, len(h.sent))
				}
			})
		}
	}
}
