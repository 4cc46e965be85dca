// Package simnet runs a test in virtual time, with a simulated network. Only tests import it.
//
// Test starts a testing/synctest bubble, whose clock advances only while all its goroutines wait. Within the bubble,
// package network uses the simulated network, so any address is free and no packet leaves the process. Tests outside a
// bubble keep TCP, and each bubble has its own network, so all of them can run in parallel.
//
// A connection is a pair of non-blocking Unix sockets, so code that makes its own system calls works unchanged. The
// waits are channel operations. The network has no latency, unless a test asks for it. port.go has rates and
// outages, and fault.go half-broken links.
//
// Time is deterministic, but the order of goroutines is not. The clock stands still while a goroutine waits for a
// sync.Mutex, a real socket or a process. So a mutex that is held during a timed wait, and wanted by another goroutine,
// hangs the test. Test reports that after a few seconds.
package simnet

import (
	"context"
	"net"
	"net/netip"
	"os"
	"os/signal"
	"regexp"
	"runtime"
	"sync"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ashlar-storage/ashlar/internal/base/network"
)

// Start is the time at which each test begins. A bubble's own clock starts in 2000, before the clocks that packages
// have read during their initialization.
var Start = time.Date(2100, time.January, 4, 0, 0, 0, 0, time.UTC)

// lingerMax is how long goroutines may outlive the cleanup of a test.
const lingerMax = 2 * time.Minute

// networks holds the *Network of each bubble, by the bubble's number.
var networks sync.Map

// prepare runs before the first bubble.
var prepare = sync.OnceFunc(func() {
	network.Replace(byBubble{})
	// The runtime creates its signal channels at their first use, which must be outside a bubble.
	signals := make(chan os.Signal, 1)
	signal.Notify(signals, syscall.SIGUSR2)
	signal.Stop(signals)
})

// Test runs f in virtual time. As in synctest.Test, f must not call t.Run or t.Parallel, and all its goroutines must end.
func Test(t *testing.T, f func(t *testing.T)) {
	t.Helper()
	prepare()
	w := startWatchdog(t.Name())
	defer w.stop()
	synctest.Test(t, func(t *testing.T) {
		time.Sleep(time.Until(Start))
		id := bubble()
		w.bubble.Store(&id)
		n := newNetwork()
		networks.Store(id, n)
		t.Cleanup(func() {
			n.closeAll()
			time.Sleep(lingerMax)
			networks.Delete(id)
		})
		f(t)
	})
}

// Current returns the network of the caller's bubble. It panics outside Test.
func Current() *Network {
	n, ok := networks.Load(bubble())
	if !ok {
		panic("simnet: called outside simnet.Test")
	}
	return n.(*Network)
}

var bubbleInHeader = regexp.MustCompile(`^goroutine .*synctest bubble (\d+)`)

// bubble returns the number of the caller's bubble, or "" outside one. The runtime reveals it only in a stack trace.
func bubble() string {
	var trace [128]byte
	n := runtime.Stack(trace[:], false)
	match := bubbleInHeader.FindSubmatch(trace[:n])
	if match == nil {
		return ""
	}
	return string(match[1])
}

// byBubble passes each call to the network of the caller's bubble, or to TCP.
type byBubble struct{}

func (byBubble) network() network.Network {
	n, ok := networks.Load(bubble())
	if !ok {
		return network.TCP{}
	}
	return n.(*Network)
}

func (b byBubble) Dial(ctx context.Context, d *net.Dialer, address string) (net.Conn, error) {
	return b.network().Dial(ctx, d, address)
}

func (b byBubble) Listen(address string) (network.Listener, error) {
	return b.network().Listen(address)
}

func (b byBubble) Links() (map[netip.Addr]network.Link, error) { return b.network().Links() }
