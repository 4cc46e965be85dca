package etcdmember

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"go.etcd.io/etcd/server/v3/storage/wal"
	"go.uber.org/zap"
	"google.golang.org/protobuf/encoding/protojson"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/base/atomicfile"
	"github.com/ashlar-storage/ashlar/internal/control/etcdwire"
	"github.com/ashlar-storage/ashlar/storage/trust"
)

// The files of a data directory. The state is inside memberDir, so one rename replaces it together with etcd's data.
const (
	memberDir     = "member"
	newDir        = "new"
	stateFile     = "ashlar.json"
	foundFile     = "new-cluster"
	removedPrefix = "removed-"
)

// removedKept is the number of former members of one etcd cluster whose data is kept.
const removedKept = 3

// directory is the data directory of a managed member.
type directory struct {
	path string
	log  *zap.Logger
}

func (d directory) join(names ...string) string {
	return filepath.Join(d.path, filepath.Join(names...))
}

func exists(path string) bool {
	_, err := os.Lstat(path)
	return !errors.Is(err, fs.ErrNotExist)
}

func isManaged(dir string) bool {
	_, err := os.Lstat(filepath.Join(dir, memberDir, stateFile))
	return err == nil
}

// HasData reports whether a data directory holds a member, managed or not.
func HasData(dir string) bool { return wal.Exist(filepath.Join(dir, memberDir, "wal")) }

// Found permits the daemon of dir to create a new cluster, unless it has a member. It is safe for root in a directory
// of another user, and the files get the owner of the parent directory.
func Found(dir string) error {
	if HasData(dir) {
		return nil
	}
	if err := trust.Mark(filepath.Join(dir, foundFile)); err != nil {
		return err
	}
	return atomicfile.SyncDir(filepath.Dir(dir))
}

// load returns the stored state. It completes or undoes whatever a crash has interrupted.
func (d directory) load() (*metav1.EtcdState, error) {
	if err := cmp.Or(os.Chmod(d.path, 0o700), atomicfile.SyncDir(filepath.Dir(d.path))); err != nil {
		return nil, err
	}
	if !exists(d.join(memberDir)) && exists(d.join(newDir, stateFile)) {
		if err := d.rename(newDir, memberDir); err != nil {
			return nil, err
		}
	}
	if err := os.RemoveAll(d.join(newDir)); err != nil {
		return nil, err
	}
	if _, err := os.ReadDir(d.join(memberDir, "wal")); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err // HasData would take the log for lost
	}
	path := d.join(memberDir, stateFile)
	text, err := os.ReadFile(path)
	switch {
	case errors.Is(err, fs.ErrNotExist) && HasData(d.path): // a single member so far; its ids are known once it runs
		return &metav1.EtcdState{Phase: etcdwire.Member, Self: &metav1.EtcdPeer{Name: etcdwire.NewName()}}, nil
	case errors.Is(err, fs.ErrNotExist):
		return d.reset("")
	case err != nil:
		return nil, err
	}
	s, err := parseState(text)
	if err != nil || !etcdwire.ValidName(s.GetSelf().GetName()) {
		return nil, fmt.Errorf("%s is damaged: remove this file", path)
	}
	switch {
	case s.GetPhase() == etcdwire.Member && (!HasData(d.path) || !exists(d.join(memberDir, "snap", "db"))):
		return d.reset("its raft log or its database is missing")
	case s.GetPhase() != etcdwire.Member && HasData(d.path):
		return d.reset("it was interrupted while it joined")
	}
	return s, nil
}

// reset sets the member aside, and returns the state of an idle daemon with a new name.
func (d directory) reset(why string) (*metav1.EtcdState, error) {
	if err := d.setAside(why); err != nil {
		return nil, err
	}
	s := &metav1.EtcdState{Phase: etcdwire.Idle, Self: &metav1.EtcdPeer{Name: etcdwire.NewName()}}
	if err := cmp.Or(os.Mkdir(d.join(memberDir), 0o700), atomicfile.SyncDir(d.path)); err != nil {
		return nil, err
	}
	return s, d.save(memberDir, s)
}

// setAside renames the member's directory, or deletes it if it has no data.
func (d directory) setAside(why string) error {
	if !exists(d.join(memberDir, "snap", "db")) && !HasData(d.path) {
		return os.RemoveAll(d.join(memberDir))
	}
	if err := d.removeSuperseded(); err != nil {
		return err
	}
	name := removedPrefix + time.Now().UTC().Format("20060102T150405.000Z")
	d.log.Warn("setting this machine's etcd member aside", zap.String("why", cmp.Or(why, "it is incomplete")), zap.String("to", d.join(name)))
	return d.rename(memberDir, name)
}

// removeSuperseded deletes the oldest former members of the current member's cluster. That cluster has continued after
// them, so it has all their changes. A member of another cluster may have the only copy of some, and stays.
func (d directory) removeSuperseded() error {
	entries, err := os.ReadDir(d.path)
	if err != nil {
		return err
	}
	cluster := d.clusterOf(memberDir)
	if cluster == 0 {
		return nil
	}

	kept := 1 // the current member
	for _, e := range slices.Backward(entries) {
		if !strings.HasPrefix(e.Name(), removedPrefix) || d.clusterOf(e.Name()) != cluster {
			continue
		}
		kept++
		if kept > removedKept {
			_ = os.RemoveAll(d.join(e.Name())) // it only takes space
		}
	}
	return nil
}

// clusterOf returns the id of the etcd cluster of the member in the subdirectory sub, or 0 if it is not known.
func (d directory) clusterOf(sub string) uint64 {
	text, err := os.ReadFile(d.join(sub, stateFile))
	if err != nil {
		return 0
	}
	s, err := parseState(text)
	if err != nil {
		return 0
	}
	return s.GetClusterId()
}

func parseState(text []byte) (*metav1.EtcdState, error) {
	s := &metav1.EtcdState{}
	return s, protojson.UnmarshalOptions{DiscardUnknown: true}.Unmarshal(text, s)
}

func (d directory) rename(from, to string) error {
	if err := os.Rename(d.join(from), d.join(to)); err != nil {
		return err
	}
	return atomicfile.SyncDir(d.path)
}

// save replaces the state file in the subdirectory sub atomically.
func (d directory) save(sub string, s *metav1.EtcdState) error {
	text, err := protojson.MarshalOptions{Multiline: true}.Marshal(s)
	if err != nil {
		return err
	}
	path := d.join(sub, stateFile)
	return atomicfile.WriteVia(path+".tmp", path, append(text, '\n'), 0o600)
}

// dropFound removes the permission to create a cluster.
func (d directory) dropFound() error {
	if !exists(d.join(foundFile)) {
		return nil
	}
	return cmp.Or(os.Remove(d.join(foundFile)), atomicfile.SyncDir(d.path))
}
