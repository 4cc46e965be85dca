package etcdmember

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"time"

	"go.uber.org/zap"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/base/atomicfile"
	"github.com/ashlar-storage/ashlar/internal/base/wait"
	"github.com/ashlar-storage/ashlar/internal/control/etcdwire"
)

// The daemon's part in recognizing a restored member. Package etcdcontacts has the rules.

const (
	// contactsFile is separate from the state file, because release 0.6.0 rewrites that without the fields that it does not
	// know. A member would look restored after a downgrade and another upgrade.
	contactsFile = "contacts.json"
	// roundEvery is the length of a round of contacts.
	roundEvery = 3 * time.Second
	// storesPerRound is the least length of a round, in times that its store took. A slow disk needs its syncs for etcd.
	storesPerRound = 10
)

// loadContacts returns the stored contacts, or nil if there are none.
func (d directory) loadContacts() (*metav1.EtcdContacts, error) {
	// A killed process may have renamed the file without this sync. A power cut must not take back counts that were reported.
	if err := atomicfile.SyncDir(d.join(memberDir)); err != nil {
		return nil, err
	}
	path := d.join(memberDir, contactsFile)
	text, err := os.ReadFile(path)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}

	contacts := &metav1.EtcdContacts{}
	if len(text) == 0 {
		return contacts, nil
	}
	if err := (protojson.UnmarshalOptions{DiscardUnknown: true}).Unmarshal(text, contacts); err != nil {
		d.log.Warn("a file of the etcd member is damaged, so the others will take the member for a restored one", zap.String("file", path), zap.Error(err))
		contacts.Reset()
	}
	return contacts, nil
}

func (d directory) storeContacts(contacts *metav1.EtcdContacts) error {
	text, err := protojson.Marshal(contacts)
	if err != nil {
		return err
	}
	path := d.join(memberDir, contactsFile)
	return atomicfile.WriteVia(path+".tmp", path, append(text, '\n'), 0o600)
}

// admit takes the state of another daemon, and returns an error if etcd must not be connected to it.
func (d *Daemon) admit(other *metav1.EtcdState) error {
	name := other.GetSelf().GetName()
	connected := d.peers.inContact(name)
	wasAway := !d.peers.metWithin(name, 2*roundEvery)

	d.mu.Lock()
	refusal := d.mu.contacts.Meet(d.mu.state, other, connected)
	d.mu.Unlock()

	// The two may be about to elect a leader. If one is a copy, a third member can tell later only if this contact was counted.
	if refusal == nil && wasAway {
		wait.Signal(d.reunited)
	}
	return refusal
}

func (d *Daemon) requireContacts() {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.mu.contacts.Require()
}

// countContacts ends a round at intervals, and sends the new counts to the members, until ctx is done.
func (d *Daemon) countContacts(ctx context.Context) {
	for {
		var storeTime time.Duration
		err := d.do(ctx, func() error {
			began := time.Now()
			d.endRound()
			storeTime = time.Since(began)
			return nil
		})
		if err != nil {
			return
		}

		roundEnds := time.After(max(roundEvery, storesPerRound*storeTime))
		if s := d.state(); etcdwire.TakesPart(s) {
			d.peers.greet(ctx, etcdwire.Addresses(OtherMembers(s)), 0)
		}
		select {
		case <-ctx.Done():
			return
		case <-roundEnds:
		case <-d.reunited:
		}
	}
}

// endRound stores the contacts. etcd can run without that, for example on a full disk, and the next round retries.
func (d *Daemon) endRound() {
	if err := d.mu.contacts.EndRound(d.mu.state, d.dir.storeContacts); err != nil {
		d.o.Log.Debug("cannot store the member's contacts", zap.Error(err))
	}
}

// stopIfRestored stops a member that has found that it was restored. The directory stays in place until the others have a
// quorum without it, because a recovery needs it if they are lost.
func (d *Daemon) stopIfRestored() error {
	if !d.mu.contacts.Restored() || d.mu.state.GetPhase() == etcdwire.Stale {
		return nil
	}
	d.o.Log.Error("this machine's etcd member was restored to an earlier state, as from a backup or a VM snapshot, and does not run. " +
		"It is replaced when the other members have a quorum: see ashlar status")
	d.endRound() // after a restart, the member that knew may be off

	s := proto.CloneOf(d.mu.state)
	s.Phase = etcdwire.Stale // never saved
	d.setState(s)
	return d.stopEtcd()
}
