//go:build e2e

package machines

import (
	"bytes"
	"os"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/ashlar-storage/ashlar/internal/testsupport/e2e"
)

const (
	// frameMax is more than a jumbo frame.
	frameMax = 16 << 10
	// framesMax is the number of frames that a distant machine's link holds in each direction.
	framesMax = 4096
)

// addDistantLink is like a veth pair, but delays each frame in both directions. Not every kernel has netem, so the test process
// passes the frames between two TAP devices, until they are deleted with the machine.
func (m *machine) addDistantLink(mac string) {
	m.t.Helper()
	inner := m.link + "i"
	ends := [2]*os.File{openTAP(m.t, m.link), openTAP(m.t, inner)}
	system(m.t, "ip", "link", "set", inner, "netns", m.pid(), "name", "eth0", "address", mac)
	for i, from := range ends {
		go func() {
			defer from.Close()
			delayFrames(from, ends[1-i], m.distance)
		}()
	}
}

// openTAP creates a TAP device, which exists until the file is closed.
func openTAP(t *testing.T, name string) *os.File {
	t.Helper()
	fd, err := unix.Open("/dev/net/tun", unix.O_RDWR|unix.O_NONBLOCK|unix.O_CLOEXEC, 0)
	e2e.Must(t, err)
	request, err := unix.NewIfreq(name)
	e2e.Must(t, err)
	request.SetUint16(unix.IFF_TAP | unix.IFF_NO_PI)
	e2e.Must(t, unix.IoctlIfreq(fd, unix.TUNSETIFF, request))
	return os.NewFile(uintptr(fd), name)
}

// delayFrames copies frames in their order, each after a delay, until a read fails.
func delayFrames(from, to *os.File, delay time.Duration) {
	type frame struct {
		data []byte
		due  time.Time
	}
	frames := make(chan frame, framesMax)
	defer close(frames)
	go func() {
		for f := range frames {
			time.Sleep(time.Until(f.due))
			_, _ = to.Write(f.data) // a port that is down loses the frame
		}
	}()
	for buffer := make([]byte, frameMax); ; {
		n, err := from.Read(buffer)
		if err != nil {
			return
		}
		frames <- frame{bytes.Clone(buffer[:n]), time.Now().Add(delay)}
	}
}
