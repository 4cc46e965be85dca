package chunkserver

import (
	"os"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/base/blockdev"
)

// location returns the machine, directory and device of the chunkserver.
func (s *Server) location() *metav1.DiskLocation {
	l := blockdev.System{Root: s.opts.SystemRoot}.Locate(s.cfg.Dir)
	l.Machine = s.opts.Identity.Machine().Name
	if l.Machine == "" {
		l.Machine, _ = os.Hostname() // the address still identifies the machine
	}
	l = l.Clean() // gRPC does not send invalid UTF-8
	out := &metav1.DiskLocation{Machine: l.Machine, Dir: l.Dir, Device: l.Device, Encrypted: l.Encrypted}
	for _, d := range l.Drives {
		out.Drives = append(out.Drives, &metav1.Drive{Device: d.Device, Model: d.Model, Serial: d.Serial})
	}
	return out
}
