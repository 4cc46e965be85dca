package transcript

import (
	"bytes"
	"context"
	"crypto/sha256"
	"fmt"
	"math/rand/v2"
	"regexp"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/testsupport/rig/initiator"
	"github.com/ashlar-storage/ashlar/internal/testsupport/testcluster"
	"github.com/ashlar-storage/ashlar/storage/metaclient"
)

const (
	sectorSize = 512
	// lengthDefault is the length of a write or verify that names none, in bytes.
	lengthDefault = 64 << 10
)

// Pattern returns the data that the step "write" writes. The offset and the length are multiples of 512 bytes. Each sector
// starts with the pattern's name and its own offset, and cannot be compressed.
func Pattern(name string, offset, length int64) []byte {
	data := make([]byte, length)
	if name == "zero" {
		return data
	}
	for at := int64(0); at < length; at += sectorSize {
		sector := data[at:min(at+sectorSize, length)]
		label := fmt.Appendf(nil, "pattern %s of offset %d\n", name, offset+at)
		_, _ = rand.NewChaCha8(sha256.Sum256(label)).Read(sector) // never fails
		copy(sector, label)
	}
	return data
}

var sectorLabel = regexp.MustCompile(`^pattern \S+ of offset \d+`)

// describeSector says what a sector contains.
func describeSector(sector []byte) string {
	if bytes.Equal(sector, make([]byte, len(sector))) {
		return "zeros"
	}
	if label := sectorLabel.Find(sector); label != nil {
		return "the label of " + string(label)
	}
	return "unknown data"
}

// Host returns the host that does the I/O of a volume in the present cluster. The first call binds the volume.
func (s *Script) Host(volume string) (*testcluster.Host, error) {
	c := s.Cluster()
	if h := s.site.hosts[volume]; h != nil {
		return h, nil
	}
	ctx, cancel := context.WithTimeout(s.t.Context(), metaclient.AdminTimeout)
	defer cancel()
	bound, err := c.Admin.BindVolume(ctx, &metav1.BindVolumeRequest{
		Volume: volume, Host: "host-1", Initiator: "iqn.2026-01.example.test:host-1", Credentials: &metav1.BindingCredentials{},
	})
	if err != nil {
		return nil, err
	}
	h := c.NewHost(initiator.Config{Target: bound.GetBinding().GetTarget(), Name: bound.GetBinding().GetInitiator()})
	s.site.hosts[volume] = h
	return h, nil
}

func write(c *Call) error {
	h, err := c.Host(c.Args[0])
	if err != nil {
		return err
	}
	offset := c.Size(2, 0)
	_, err = h.WriteAt(Pattern(c.Args[1], offset, c.Size(3, lengthDefault)), offset)
	return err
}

func verify(c *Call) error {
	h, err := c.Host(c.Args[0])
	if err != nil {
		return err
	}
	offset := c.Size(2, 0)
	want := Pattern(c.Args[1], offset, c.Size(3, lengthDefault))
	got := make([]byte, len(want))
	if _, err := h.ReadAt(got, offset); err != nil {
		return err
	}
	for at := 0; at < len(want); at += sectorSize {
		sector := got[at : at+sectorSize]
		if !bytes.Equal(sector, want[at:at+sectorSize]) {
			return fmt.Errorf("offset %d differs from pattern %s, and has %s", offset+int64(at), c.Args[1], describeSector(sector))
		}
	}
	return nil
}

func unmap(c *Call) error {
	h, err := c.Host(c.Args[0])
	if err != nil {
		return err
	}
	return h.Unmap(c.Size(1, 0), c.Size(2, 0))
}

func usePath(c *Call) error {
	h, err := c.Host(c.Args[0])
	if err != nil {
		return err
	}
	h.Use(find(c.Script, c.Args[1], c.Cluster().Gateways, func(g *testcluster.Gateway) string { return g.Name }))
	return nil
}

func logout(c *Call) error {
	if h := c.site.hosts[c.Args[0]]; h != nil {
		h.Logout()
		delete(c.site.hosts, c.Args[0])
	}
	return nil
}
