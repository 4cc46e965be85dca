package scenario

import (
	"bytes"
	"context"
	"testing"
	"time"
)

// setSyncDelay slows all disks. With a second, a SANITIZE of 16 MiB takes at least 16 s.
func (r *rack) setSyncDelay(d time.Duration) {
	for _, s := range r.Chunkservers {
		s.Disk.SetSyncDelay(d)
	}
}

// startSanitize starts a slow SANITIZE, and returns while it is running. The channel gets the result of the command.
func (r *rack) startSanitize(host clusterNode) <-chan error {
	r.setSyncDelay(time.Second)
	result := make(chan error, 1)
	go func() { result <- host.sanitize(1) }()
	time.Sleep(8 * time.Second)
	return result
}

func sanitizeFailed(err error) bool { return refusedWith(err, 0x03, 0x31, 0x03) }

// exitFailure sends SANITIZE with EXIT FAILURE MODE.
func (n clusterNode) exitFailure() {
	n.t.Helper()
	must(n.t, again(n.t, func(context.Context) error {
		_, err := command(n.t, n.Session, 0, 0x48, 0x1F)
		return err
	}))
}

// keepsLastBlock writes the volume's last block, and checks after an event that nothing has overwritten it.
func (n clusterNode) keepsLastBlock(event func()) {
	n.t.Helper()
	const lastBlock = 16*mib/512 - 1
	written := bytes.Repeat([]byte{3}, 512)
	must(n.t, again(n.t, func(ctx context.Context) error { return n.Write(ctx, lastBlock, 512, written) }))
	event()
	time.Sleep(20 * time.Second) // a gateway claims an abandoned SANITIZE after 15 s
	read := make([]byte, 512)
	must(n.t, again(n.t, func(ctx context.Context) error { return n.Read(ctx, lastBlock, 512, read) }))
	if !bytes.Equal(read, written) {
		n.t.Errorf("a block that was written after the SANITIZE has %d, not %d", read[0], written[0])
	}
}

// withAndWithoutDescriptions runs a scenario at the current feature level, and at the last one without descriptions.
func withAndWithoutDescriptions(t *testing.T, f func(t *testing.T, r *rack, described bool)) {
	for name, described := range map[string]bool{"described": true, "not described": false} {
		t.Run(name, func(t *testing.T) {
			scenario(t, func(t *testing.T) {
				r := newRack(t, closed, "gateways=2")
				if !described {
					r.lowerLevel()
				}
				r.script.Must("wait ashlar volume create disk --size 16MiB")
				f(t, r, described)
			})
		})
	}
}

// TestRestoreOfFinishedSanitize: the backup has a running SANITIZE, which has ended since. It must not be resumed.
func TestRestoreOfFinishedSanitize(t *testing.T) {
	withAndWithoutDescriptions(t, func(t *testing.T, r *rack, described bool) {
		host := r.node("host", 0)
		result := r.startSanitize(host)
		r.run("metadata backup $DIR/during")
		r.setSyncDelay(0)
		must(t, <-result)
		host.keepsLastBlock(func() {
			r.loseMetadata("during")
			r.awaitBack("disk")
			time.Sleep(20 * time.Second)
			if err := host.write(); sanitizeFailed(err) == described {
				t.Errorf("write after the restore: %v", err)
			}
			host.exitFailure()
		})
	})
}

// TestRestoreDuringSanitize: a restore stops a SANITIZE, whether or not the backup has it, and the host learns of that.
func TestRestoreDuringSanitize(t *testing.T) {
	for _, backup := range []string{"before", "during"} {
		t.Run(backup, func(t *testing.T) {
			withAndWithoutDescriptions(t, func(t *testing.T, r *rack, described bool) {
				host := r.node("host", 0)
				r.run("metadata backup $DIR/before")
				result := r.startSanitize(host)
				r.run("metadata backup $DIR/during")
				r.loseMetadata(backup)
				r.setSyncDelay(0)
				r.awaitBack("disk")
				// The copysets have a revocation, and nothing says that it was only for a SANITIZE.
				unknown := !described && backup == "before"
				if err := <-result; !sanitizeFailed(err) && (!unknown || !refusedWith(err, 0x05, 0x25, 0x00)) {
					t.Errorf("the unfinished SANITIZE: %v", err)
				}
				if unknown {
					r.run("volume accept disk")
				}
				if err := host.write(); (described || backup == "during") && !sanitizeFailed(err) {
					t.Errorf("write to the partly sanitized volume: %v", err)
				}
				host.exitFailure()
				host.keepsLastBlock(func() {})
			})
		})
	}
}
