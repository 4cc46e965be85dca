package trust

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
)

// ReadAddresses returns the addresses that are stored in the directory of an Identity. They are empty if there are
// none.
func ReadAddresses(dir string) (*metav1.ClusterAddresses, error) {
	return readAddresses(workingDir, filepath.Join(dir, addressFile))
}

// readAddresses returns an empty list together with any error.
func readAddresses(from *node, path string) (*metav1.ClusterAddresses, error) {
	a := &metav1.ClusterAddresses{}
	text, err := from.read(path)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return a, nil
	case err != nil:
		return a, fmt.Errorf("trust: %w", err)
	}
	if err := (protojson.UnmarshalOptions{DiscardUnknown: true}).Unmarshal(text, a); err != nil {
		return &metav1.ClusterAddresses{}, fmt.Errorf("trust: %s is damaged (%w): a daemon replaces it when it reaches a metaserver", path, err)
	}
	return a, nil
}

// MetaserverAddresses returns the addresses of all metaservers in a, starting with the one that was last active.
func MetaserverAddresses(a *metav1.ClusterAddresses) []string {
	all := slices.Clone(a.GetMetaservers())
	for _, m := range a.GetMachines() {
		all = append(all, m.GetMetaservers()...)
	}
	return HostPorts(all)
}

// EtcdAddresses returns the client addresses of the members of the built-in etcd in a, including learners.
func EtcdAddresses(a *metav1.ClusterAddresses) []string {
	var all []string
	for _, m := range a.GetMachines() {
		all = append(all, m.GetEtcd())
	}
	return HostPorts(all)
}

// HostPorts returns the elements of all that are HOST:PORT, each once.
func HostPorts(all []string) (out []string) {
	for _, address := range all {
		if _, _, err := net.SplitHostPort(address); err == nil && !slices.Contains(out, address) {
			out = append(out, address)
		}
	}
	return out
}

// MergeAddresses returns what a machine that has stored kept should store after receiving got. It modifies neither.
//
// The metaserver that sent got may know less than this machine: it may have been off for long, its metadata may have
// been restored, or an administrator may have just entered new addresses here. So an entry is replaced only by one that
// its machine is confirming, or by one that is at least as new. An entry that got lacks stays, unless its machine was
// removed or another one has its name.
func MergeAddresses(kept, got *metav1.ClusterAddresses, removed []string) *metav1.ClusterAddresses {
	byID := map[string]*metav1.MachineAddresses{}
	names := map[string]bool{}
	for _, m := range got.GetMachines() {
		byID[m.GetId()] = m
		names[m.GetName()] = true
	}
	if bytes.Equal(kept.GetClusterId(), got.GetClusterId()) {
		for _, m := range kept.GetMachines() {
			other, listed := byID[m.GetId()]
			omitted := !listed && !names[m.GetName()]
			newerHere := listed && !other.GetConfirmed() && other.GetChangedUnixMs() < m.GetChangedUnixMs()
			if omitted || newerHere {
				byID[m.GetId()] = m
			}
		}
	}
	for _, id := range removed {
		delete(byID, id)
	}
	out := &metav1.ClusterAddresses{ClusterId: got.GetClusterId(), Metaservers: got.GetMetaservers()}
	for _, m := range byID {
		m = proto.CloneOf(m)
		m.Confirmed = false
		out.Machines = append(out.Machines, m)
	}
	slices.SortFunc(out.Machines, func(a, b *metav1.MachineAddresses) int {
		return cmp.Or(cmp.Compare(a.GetName(), b.GetName()), cmp.Compare(a.GetId(), b.GetId()))
	})
	return out
}

// saveAddresses merges got into the file, which it replaces if it is damaged. The caller holds the lock of the
// directory.
func saveAddresses(dir *node, got *metav1.ClusterAddresses, s *metav1.TrustState) error {
	kept, _ := readAddresses(dir, addressFile)
	return writeAddresses(dir, kept, MergeAddresses(kept, got, s.GetRemoved()))
}

// writeAddresses replaces the file, whose content is kept, unless next is the same.
func writeAddresses(dir *node, kept, next *metav1.ClusterAddresses) error {
	if proto.Equal(kept, next) {
		return nil
	}
	text, err := protojson.MarshalOptions{Multiline: true}.Marshal(next)
	if err != nil {
		return fmt.Errorf("trust: %w", err)
	}
	return dir.write(addressFile, append(text, '\n'), 0o644)
}

// editAddresses changes the addresses in the directory of a machine that has joined.
func editAddresses(path string, change func(*metav1.ClusterAddresses) error) error {
	s, err := readState(workingDir, filepath.Join(path, stateFile))
	if err != nil {
		return fmt.Errorf("this machine has not joined a cluster: %w", err)
	}
	return locked(path, func(dir *node) error {
		kept, _ := readAddresses(dir, addressFile)
		next := &metav1.ClusterAddresses{ClusterId: s.GetClusterId()}
		if bytes.Equal(kept.GetClusterId(), s.GetClusterId()) {
			next = proto.CloneOf(kept)
		}
		if err := change(next); err != nil {
			return err
		}
		return writeAddresses(dir, kept, next)
	})
}

// MoveMachine records in the directory of an Identity that the machine with the given name or id is now at host. Its
// metaservers and its etcd member keep their ports. Running daemons notice the change.
func MoveMachine(dir, machine, host string) error {
	return editAddresses(dir, func(a *metav1.ClusterAddresses) error {
		var names []string
		for _, m := range a.GetMachines() {
			if m.GetName() == machine || m.GetId() == machine {
				move(a, m, host)
				return nil
			}
			names = append(names, m.GetName())
		}
		return fmt.Errorf("this machine knows no machine %q: it knows %s", machine, cmp.Or(strings.Join(names, ", "), "none"))
	})
}

// move changes the host of m, which is an entry of a.
func move(a *metav1.ClusterAddresses, m *metav1.MachineAddresses, host string) {
	at := func(address string) string {
		if _, port, err := net.SplitHostPort(address); err == nil {
			return net.JoinHostPort(host, port)
		}
		return address
	}
	a.Metaservers = slices.DeleteFunc(a.Metaservers, func(address string) bool { return slices.Contains(m.GetMetaservers(), address) })
	m.Address = host
	m.Etcd = at(m.GetEtcd())
	m.ChangedUnixMs = max(m.GetChangedUnixMs()+1, time.Now().UnixMilli())
	for n, address := range m.GetMetaservers() {
		m.Metaservers[n] = at(address)
	}
}

// addedMax bounds the metaservers that AddMetaservers leaves in a list.
const addedMax = 16

// AddMetaservers records in the directory of an Identity that its cluster has metaservers at the given HOST:PORT
// addresses. They are tried first, until the cluster sends its own list. Running daemons notice the change.
func AddMetaservers(dir string, addresses []string) error {
	for _, address := range addresses {
		if _, _, err := net.SplitHostPort(address); err != nil {
			return fmt.Errorf("%q is not the HOST:PORT of a metaserver, such as 10.0.0.1:7400", address)
		}
	}
	return editAddresses(dir, func(a *metav1.ClusterAddresses) error {
		all := HostPorts(slices.Concat(addresses, a.GetMetaservers()))
		a.Metaservers = all[:min(len(all), addedMax)]
		return nil
	})
}

// storedAddresses caches the file with the addresses.
type storedAddresses struct {
	list atomic.Pointer[metav1.ClusterAddresses]
	// unsaved is set while list is newer than the file, which could not be written.
	unsaved atomic.Bool

	mu   sync.Mutex
	seen fs.FileInfo // of the file that list was read from
}

// refresh reads the file if it has changed, and reports whether it is intact. The last list stays if it is not.
func (s *storedAddresses) refresh(dir string) bool {
	info, err := os.Stat(filepath.Join(dir, addressFile))
	if err != nil {
		return false
	}
	s.mu.Lock()
	seen := s.seen
	s.mu.Unlock()
	if seen != nil && os.SameFile(seen, info) && seen.ModTime().Equal(info.ModTime()) && seen.Size() == info.Size() {
		return true
	}
	a, err := ReadAddresses(dir)
	if err != nil {
		return false
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.seen = info
	s.list.Store(a)
	return true
}

// Addresses returns the cluster's addresses as this machine has stored them. It notices changes to the file. The result
// is empty if there are none, and the caller must not modify it.
func (i *Identity) Addresses() *metav1.ClusterAddresses {
	if i.Dir() == "" {
		return &metav1.ClusterAddresses{}
	}
	i.refresh()
	i.stored.refresh(i.dir)
	if a := i.stored.list.Load(); i.ours(a) {
		return a
	}
	return &metav1.ClusterAddresses{}
}

// ours reports whether a describes this machine's cluster.
func (i *Identity) ours(a *metav1.ClusterAddresses) bool {
	return len(a.GetClusterId()) > 0 && bytes.Equal(a.GetClusterId(), i.State().GetClusterId())
}

// LearnAddresses merges addresses from the active metaserver into the stored ones. It ignores those of another cluster.
// They take effect even if saving fails.
func (i *Identity) LearnAddresses(got *metav1.ClusterAddresses) error {
	if i.Dir() == "" || !i.ours(got) {
		return nil
	}
	intact := i.stored.refresh(i.dir)
	kept := i.stored.list.Load()
	next := MergeAddresses(kept, got, i.State().GetRemoved())
	if intact && proto.Equal(kept, next) && !i.stored.unsaved.Load() {
		return nil
	}
	i.stored.list.Store(next)
	err := locked(i.dir, func(dir *node) error { return saveAddresses(dir, got, i.State()) })
	i.stored.unsaved.Store(err != nil)
	return err
}
