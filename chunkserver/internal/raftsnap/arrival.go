package raftsnap

import (
	"go.etcd.io/raft/v3/raftpb"

	"github.com/ashlar-storage/ashlar/storage/blockstore"
)

// Arrival is a raft snapshot being received. It is owned by the goroutine that reads it from the network, except
// between Sync and End, when raft and the applier own it. Only that goroutine frees its blocks, because doing so blocks
// on the disk.
type Arrival struct {
	*blockstore.Installer
	// Message is the raft snapshot's MsgSnap.
	Message *raftpb.Message
	// Ended receives the result of the installation.
	Ended     chan error
	installed bool
}

// NewArrival returns an empty Arrival.
func NewArrival(m *raftpb.Message, i *blockstore.Installer) *Arrival {
	return &Arrival{Installer: i, Message: m, Ended: make(chan error, 1)}
}

// Finish installs the raft snapshot; see blockstore.Installer.Finish.
func (a *Arrival) Finish() (*blockstore.Copyset, error) {
	cs, err := a.Installer.Finish()
	a.installed = err == nil
	return cs, err
}

// Installed reports whether the raft snapshot has replaced the content. It may be called once Ended has delivered.
func (a *Arrival) Installed() bool { return a.installed }

// End reports the result, which is nil if the raft snapshot was installed or not needed. It does not block. Only the
// first result counts.
func (a *Arrival) End(err error) {
	select {
	case a.Ended <- err:
	default:
	}
}
