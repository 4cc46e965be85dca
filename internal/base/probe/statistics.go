package probe

import (
	"net"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// slowRoundTrip is far above the round trip within a site.
const slowRoundTrip = 100 * time.Millisecond

// statistics are what the kernel has measured on a connection. Unlike a duration, they do not depend on the CPU time that
// the two processes get.
type statistics struct {
	// known is false in a simulated network.
	known bool
	mtu   int
	// troubled means that a packet was lost, or that round trips are slow.
	troubled bool
}

func statisticsOf(c net.Conn) (s statistics) {
	socket, ok := c.(syscall.Conn)
	if !ok {
		return s
	}
	raw, err := socket.SyscallConn()
	if err != nil {
		return s
	}
	_ = raw.Control(func(fd uintptr) { // nothing is known of a closed connection
		info, err := unix.GetsockoptTCPInfo(int(fd), unix.IPPROTO_TCP, unix.TCP_INFO)
		if err != nil {
			return
		}
		roundTrip := time.Duration(info.Rtt) * time.Microsecond
		s = statistics{known: true, mtu: int(info.Pmtu), troubled: info.Total_retrans > 0 || roundTrip >= slowRoundTrip}
	})
	return s
}
