package raftsnap

import (
	"go.etcd.io/raft/v3/raftpb"

	"github.com/ashlar-storage/ashlar/storage/blockstore"
)

// Arrival is an image that is being received. The goroutine that reads it from the network owns it, and alone frees its
// blocks, because that waits for the disk. Between Sync and the end raft and the applier own it.
type Arrival struct {
	*blockstore.Installer
	// Message is the MsgSnap of the image.
	Message *raftpb.Message
	// Ended receives the result of the installation.
	Ended chan error
}

// NewArrival returns an Arrival that is empty yet.
func NewArrival(m *raftpb.Message, i *blockstore.Installer) *Arrival {
	return &Arrival{Installer: i, Message: m, Ended: make(chan error, 1)}
}

// End reports the result: nil when the image is installed, or was not wanted. It does not block. Only the first result
// counts.
func (a *Arrival) End(err error) {
	select {
	case a.Ended <- err:
	default:
	}
}
