package harness

import (
	"context"
	"net"

	"github.com/ashlar-storage/ashlar/internal/initiator/wire"
)

// sessionsPerAddress is the number of sessions from one address.
const sessionsPerAddress = 500

// Login opens session n of a benchmark, and returns it when it is ready for commands.
func Login(ctx context.Context, portal, target, initiator string, n int) (*wire.Host, error) {
	c, err := wire.DialFrom(ctx, net.IPv4(127, 0, 0, byte(2+n/sessionsPerAddress)), portal)
	if err != nil {
		return nil, err
	}
	h := wire.NewHost(c, 1)
	if err := h.Login(wire.Login{Initiator: initiator, Target: target, ISID: [6]byte{0x80, 0, 0, 1, byte(n >> 8), byte(n)}}); err != nil {
		c.Close()
		return nil, err
	}
	if err := h.Ready(); err != nil {
		h.Close()
		return nil, err
	}
	return h, nil
}
