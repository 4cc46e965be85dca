package metaserver

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"slices"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/metaserver/internal/auth"
	"github.com/ashlar-storage/ashlar/metaserver/internal/catalog"
	"github.com/ashlar-storage/ashlar/metaserver/internal/metabackup"
	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
	"github.com/ashlar-storage/ashlar/metaserver/internal/seal"
	"github.com/ashlar-storage/ashlar/metaserver/internal/sealkey"
	"github.com/ashlar-storage/ashlar/metaserver/internal/topology"
	"github.com/ashlar-storage/ashlar/storage/trust"
)

// ErrNewerBackup means that a metadata backup needs a newer release.
var ErrNewerBackup = errors.New("a newer release of ashlar has written it: install that release")

// BackupInfo is what a machine must know of a metadata backup to recover the cluster from it.
type BackupInfo struct {
	// Cluster is the cluster's id.
	Cluster [16]byte
	// Time is when the backup was taken. Term and Revision order the backups of a cluster.
	Time           time.Time
	Term, Revision int64
	// Machines are sorted by name. They include those that never had a certificate, and omit those being removed.
	Machines []*BackupMachine
	// Users are all users. CHAP, Repositories and Channels are the access entries, repositories and notification channels
	// that have a sealed secret.
	Users                  []BackupUser
	CHAP                   []BackupCHAP
	Repositories, Channels []string

	trust        auth.State
	sealKey      sealkey.Record
	chunkservers []topology.ChunkserverRecord
	gateways     []topology.GatewayRecord
}

// BackupMachine is a machine in a backup.
type BackupMachine struct {
	Name, Address string
	Roles         []trust.Role
	// Former has the machine's zone and gateway, and Disks its chunkservers.
	Former *metav1.FormerMachine
	Disks  []*metav1.KnownDisk

	id string
}

// BackupUser is a user in a backup.
type BackupUser struct{ Name, Role string }

// BackupCHAP is an entry of a target's access list in a backup.
type BackupCHAP struct {
	Target, Initiator, User, MutualUser string
	// Host differs from Initiator if that name belongs to a volume.
	Host string
	// Generated means that the cluster chose the secret.
	Generated bool
}

// ReadBackup verifies a whole metadata backup, and describes it.
func ReadBackup(file io.Reader) (*BackupInfo, error) {
	r, err := metabackup.NewReader(file)
	if errors.As(err, new(*metabackup.VersionError)) || err == nil && r.Header().Level > metastore.Format {
		return nil, ErrNewerBackup
	}
	if err != nil {
		return nil, err
	}
	h := r.Header()
	b := &BackupInfo{Time: h.Time, Term: h.Term, Revision: h.Revision}
	if b.Cluster, err = parseCluster(h.Cluster); err != nil {
		return nil, errors.New("the backup does not contain a cluster id")
	}
	for {
		rec, err := r.Next()
		if errors.Is(err, io.EOF) {
			break
		}
		if err != nil {
			return nil, err
		}
		if err := b.add(rec); err != nil {
			return nil, fmt.Errorf("the backup is damaged: table %s: %w", rec.Table, err)
		}
	}
	b.assignDaemons()
	return b, nil
}

// add notes a record. The names of the tables are part of the frozen format.
func (b *BackupInfo) add(rec metabackup.Record) error {
	type named struct {
		Name   string `json:"name"`
		Sealed []byte `json:"sealed"`
	}
	type grant struct {
		Target string `json:"target"`
		catalog.SealedGrant
	}
	switch rec.Table {
	case "trust":
		return json.Unmarshal(rec.Value, &b.trust)
	case sealkey.Table:
		return json.Unmarshal(rec.Value, &b.sealKey)
	case "machine":
		return decode(rec, func(m *auth.Machine) {
			if !m.Leaving {
				b.addMachine(m.ID, m.Name, m.From, m.Roles)
			}
		})
	case "chunkserver":
		return decode(rec, func(c *topology.ChunkserverRecord) { b.chunkservers = append(b.chunkservers, *c) })
	case "gateway":
		return decode(rec, func(g *topology.GatewayRecord) { b.gateways = append(b.gateways, *g) })
	case "user":
		return decode(rec, func(u *auth.User) { b.Users = append(b.Users, BackupUser{Name: u.Name, Role: u.Rank}) })
	case "target":
		return decode(rec, func(t *catalog.TargetRecord) { b.addCHAP(t.IQN, t.Listed...) })
	case "grant":
		return decode(rec, func(g *grant) { b.addCHAP(g.Target, g.SealedGrant) })
	case "repository":
		return decode(rec, func(r *named) { b.Repositories = append(b.Repositories, r.Name) })
	case "channel":
		_ = decode(rec, func(c *named) { // a cluster works with a channel that cannot be read
			if len(c.Sealed) > 0 {
				b.Channels = append(b.Channels, c.Name)
			}
		})
	}
	return nil
}

// decode calls use with the value of a record.
func decode[T any](rec metabackup.Record, use func(*T)) error {
	value := new(T)
	if err := json.Unmarshal(rec.Value, value); err != nil {
		return err
	}
	use(value)
	return nil
}

func (b *BackupInfo) addMachine(id, name, address string, roles []trust.Role) *BackupMachine {
	m := &BackupMachine{Name: name, Address: address, Roles: roles, Former: &metav1.FormerMachine{}, id: id}
	b.Machines = append(b.Machines, m)
	return m
}

func (b *BackupInfo) addCHAP(target string, grants ...catalog.SealedGrant) {
	for _, g := range grants {
		if g.ChapSecret != nil {
			b.CHAP = append(b.CHAP, BackupCHAP{
				Target: target, Initiator: g.Name, User: g.ChapUser, MutualUser: g.MutualUser, Host: g.Host(), Generated: g.Binding.Generated,
			})
		}
	}
}

// assignDaemons gives the machines their chunkservers and gateways.
func (b *BackupInfo) assignDaemons() {
	for _, c := range b.chunkservers {
		if c.Orphaned {
			continue
		}
		m := b.machine(b.trust.Chunkservers[uint64(c.ID)], c.Server)
		if m == nil {
			host, _, _ := net.SplitHostPort(c.Address)
			m = b.addMachine("", c.Server, host, trust.Roles)
		}
		m.Former.Zone = c.Zone
		m.Disks = append(m.Disks, &metav1.KnownDisk{
			Chunkserver: uint64(c.ID), Machine: m.Name, MachineDown: true, Zone: c.Zone, Pool: c.Pool, Address: c.Address,
		})
	}
	for _, g := range b.gateways {
		if m := b.machine(g.Machine, g.Name); m != nil && !g.Removing {
			m.Former.Gateway = g.Name
			m.Former.Portals = g.Addresses()
			m.Former.Unannounced = !g.Announced()
		}
	}
	slices.SortFunc(b.Machines, func(x, y *BackupMachine) int { return cmp.Compare(x.Name, y.Name) })
}

// machine returns the machine with an id, or else the one with a name, or nil.
func (b *BackupInfo) machine(id, name string) (named *BackupMachine) {
	for _, m := range b.Machines {
		if id != "" && m.id == id {
			return m
		}
		if m.Name == name {
			named = m
		}
	}
	return named
}

// Unseals reports whether a seal key belongs to the backup. That cannot be tested in an open cluster, where every key does.
func (b *BackupInfo) Unseals(key []byte) bool {
	sealer, err := seal.New(key)
	if err != nil {
		return false
	}
	if b.sealKey.Current != "" {
		return b.sealKey.Current == trust.SealKeyID(sealer.Key())
	}
	return len(b.trust.Authorities) == 0 || slices.ContainsFunc(b.trust.Authorities, func(a auth.Authority) bool {
		_, err := sealer.Open(a.Key, seal.AuthorityPlace(a.Certificate))
		return err == nil
	})
}
