package load

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/ashlar-storage/ashlar/internal/base/wait"
	"github.com/ashlar-storage/ashlar/internal/testsupport/rig/initiator"
)

// LeaseTime is how long a host may miss its heartbeats before the others break its locks, as in VMFS.
const LeaseTime = 16 * time.Second

const (
	sectorLen = 512
	// Each host has a sector for its heartbeat at the start of a volume. A counter that all share follows, and then
	// dataBlocks blocks for each host.
	counterSector = 256
	firstBlock    = 64
	dataBlocks    = 2
	// dataEvery is the number of rounds between a host's writes to a volume.
	dataEvery = 4
)

// Service actions of PERSISTENT RESERVE OUT and IN, and the type "write exclusive, registrants only".
const (
	prReserve, prRegisterAndIgnore = 1, 6
	prReadKeys, prReadReservation  = 0, 1
	prRegistrantsOnly              = 5
)

// HypervisorsConfig describes hosts that share the volumes of one target. These are empty, and have 512-byte blocks.
type HypervisorsConfig struct {
	Target string
	// Hosts are the initiator names. Each host logs in at all Portals.
	Hosts, Portals []string
	// Datastores is the number of LUNs, from 0, that are used like VMFS. Each host renews its heartbeat on each with
	// COMPARE AND WRITE, and competes for a counter.
	Datastores int
	// ClusterDisks is the number of further LUNs, which are used like those of a Windows failover cluster. All hosts but
	// one register all their paths, and one holds the reservation and keeps reading it. The remaining host keeps trying to write.
	ClusterDisks int
	// Every is the time between the rounds of a host on a volume. VMFS and Windows take 3 s.
	Every time.Duration
}

// Hypervisors is a cluster of multipath hosts that hold locks on shared volumes, and write data that they verify.
type Hypervisors struct {
	cfg    HypervisorsConfig
	hosts  []*multipath
	users  []*volumeUser
	cancel context.CancelFunc
	paths  sync.WaitGroup

	working  errgroup.Group
	stopping atomic.Bool
	// increments counts the successful changes of the counters.
	increments atomic.Uint64

	mu struct {
		sync.Mutex
		pause time.Duration
		err   error
	}
}

// volumeUser is one host's use of one volume.
type volumeUser struct {
	*multipath
	host int
	lun  uint16
	// rounds counts the completed rounds.
	rounds    atomic.Uint64
	heartbeat []byte
	versions  [dataBlocks]uint64
}

// NewHypervisors begins to log the hosts in. Close must follow.
func NewHypervisors(cfg HypervisorsConfig) *Hypervisors {
	ctx, cancel := context.WithCancel(context.Background())
	h := &Hypervisors{cfg: cfg, cancel: cancel}
	for i, name := range cfg.Hosts {
		m := newMultipath(name, cfg.Target, cfg.Portals)
		h.hosts = append(h.hosts, m)
		for _, p := range m.paths {
			h.paths.Go(func() { m.maintain(ctx, p) })
		}
		for lun := range cfg.Datastores + cfg.ClusterDisks {
			h.users = append(h.users, &volumeUser{multipath: m, host: i, lun: uint16(lun), heartbeat: make([]byte, sectorLen)})
		}
	}
	return h
}

// Close drops all sessions. The context of Start must be done, or Stop have returned.
func (h *Hypervisors) Close() {
	_ = h.working.Wait() // Err has the result
	h.cancel()
	h.paths.Wait()
}

// Logins counts the logins of all hosts.
func (h *Hypervisors) Logins() (n int64) {
	for _, m := range h.hosts {
		n += m.logins.Load()
	}
	return n
}

// LostPaths describes the last failure of each path that has had one. A host notices a failure at its next check.
func (h *Hypervisors) LostPaths() (losses []string) {
	for _, m := range h.hosts {
		for _, p := range m.paths {
			if loss := p.loss.Load(); loss != nil {
				losses = append(losses, *loss)
			}
		}
	}
	return losses
}

// CheckPaths returns an error unless each host has exactly n working paths, which agree on an optimized one among them.
func (h *Hypervisors) CheckPaths(ctx context.Context, n int) error {
	for _, m := range h.hosts {
		if err := m.checkPaths(ctx, n); err != nil {
			return err
		}
	}
	return nil
}

func (h *Hypervisors) isDatastore(u *volumeUser) bool { return int(u.lun) < h.cfg.Datastores }

// owner returns the host that holds the reservation of a cluster disk.
func (h *Hypervisors) owner(lun uint16) int { return int(lun) % len(h.hosts) }

// isFenced reports whether u is the host without a registration on a cluster disk.
func (h *Hypervisors) isFenced(u *volumeUser) bool {
	return !h.isDatastore(u) && u.host == h.owner(u.lun+1)
}

func hostKey(host int) uint64 { return uint64(host + 1) }

// Start takes the reservations, and starts the rounds. All paths must be logged in.
func (h *Hypervisors) Start(ctx context.Context) error {
	var disks errgroup.Group
	disks.SetLimit(h.cfg.ClusterDisks) // the hosts join one after the other
	for _, u := range h.users {
		if !h.isDatastore(u) && !h.isFenced(u) {
			disks.Go(func() error { return h.register(ctx, u) })
		}
	}
	if err := disks.Wait(); err != nil {
		return err
	}
	for i, u := range h.users {
		offset := h.cfg.Every * time.Duration(i) / time.Duration(len(h.users))
		h.working.Go(func() error { return h.note(u, h.work(ctx, u, offset)) })
	}
	return nil
}

// register registers all paths of a host, and reserves the disk if the host is its owner.
func (h *Hypervisors) register(ctx context.Context, u *volumeUser) error {
	for _, p := range u.paths {
		s := p.live()
		if s == nil {
			return fmt.Errorf("%s is not logged in at %s", u.name, p.cfg.Portal)
		}
		if err := onPath(ctx, s.Unit(u.lun), reserveOut(prRegisterAndIgnore, 0, hostKey(u.host))); err != nil {
			return fmt.Errorf("%s cannot register on LUN %d: %w", u.name, u.lun, err)
		}
	}
	if u.host != h.owner(u.lun) {
		return nil
	}
	err := u.do(ctx, u.lun, reserveOut(prReserve, hostKey(u.host), 0))
	if isConflict(err) { // a retry on another path conflicts with the first attempt; each round checks the holder
		return nil
	}
	return err
}

func isConflict(err error) bool {
	status, ok := errors.AsType[*initiator.StatusError](err)
	return ok && status.Status == initiator.StatusReservationConflict
}

func reserveOut(action byte, key, newKey uint64) func(context.Context, *initiator.Session) error {
	return func(ctx context.Context, s *initiator.Session) error {
		c := &initiator.Command{CDB: [16]byte{0x5F, action, prRegistrantsOnly, 8: 24}, Out: make([]byte, 24)}
		binary.BigEndian.PutUint64(c.Out, key)
		binary.BigEndian.PutUint64(c.Out[8:], newKey)
		_, err := s.Do(ctx, c)
		return err
	}
}

// note records the first error.
func (h *Hypervisors) note(u *volumeUser, err error) error {
	h.mu.Lock()
	defer h.mu.Unlock()
	if err != nil && h.mu.err == nil {
		h.mu.err = fmt.Errorf("%s, LUN %d, round %d: %w", u.name, u.lun, u.rounds.Load()+1, err)
	}
	return h.mu.err
}

// Err returns the first lost lock, wrong block or SCSI error.
func (h *Hypervisors) Err() error {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.mu.err
}

// Pause returns the longest time between two heartbeats of a host on a datastore since the last call.
func (h *Hypervisors) Pause() time.Duration {
	h.mu.Lock()
	defer h.mu.Unlock()
	pause := h.mu.pause
	h.mu.pause = 0
	return pause
}

// AwaitRound waits until each host has begun and completed a round on each volume.
func (h *Hypervisors) AwaitRound(ctx context.Context) error {
	var before []uint64
	for _, u := range h.users {
		before = append(before, u.rounds.Load())
	}
	for i, u := range h.users {
		for h.Err() == nil && u.rounds.Load() < before[i]+2 {
			if err := wait.Sleep(ctx, 100*time.Millisecond); err != nil {
				return fmt.Errorf("%s is stuck on LUN %d: %w", u.name, u.lun, err)
			}
		}
	}
	return h.Err()
}

// work runs the rounds of a host on a volume.
func (h *Hypervisors) work(ctx context.Context, u *volumeUser, pause time.Duration) error {
	var renewed time.Time
	for {
		if err := wait.Sleep(ctx, pause); err != nil || h.stopping.Load() {
			return err
		}
		began := time.Now()
		round := u.rounds.Load() + 1
		if err := h.keepLock(ctx, u, round); err != nil {
			return err
		}
		if h.isDatastore(u) && round > 1 {
			if err := h.notePause(time.Since(renewed)); err != nil {
				return err
			}
		}
		renewed = time.Now()
		if err := h.useData(ctx, u, round); err != nil {
			return err
		}
		u.rounds.Add(1)
		pause = h.cfg.Every - time.Since(began)
	}
}

func (h *Hypervisors) notePause(d time.Duration) error {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.mu.pause = max(h.mu.pause, d)
	if d >= LeaseTime {
		return fmt.Errorf("no heartbeat for %v", d)
	}
	return nil
}

// keepLock renews a heartbeat, or checks a reservation.
func (h *Hypervisors) keepLock(ctx context.Context, u *volumeUser, round uint64) error {
	switch {
	case h.isDatastore(u):
		next := u.sector(round)
		if err := u.exchange(ctx, uint64(u.host), u.heartbeat, next); err != nil {
			return fmt.Errorf("heartbeat: %w", err)
		}
		u.heartbeat = next
	case h.isFenced(u):
		err := u.write(ctx, 0, round)
		if !isConflict(err) {
			return errors.Join(errors.New("the write of a host without a registration had no conflict"), err)
		}
	case u.host == h.owner(u.lun):
		return h.checkReservation(ctx, u)
	}
	return nil
}

// checkReservation checks the holder of a cluster disk, and the number of its registrations.
func (h *Hypervisors) checkReservation(ctx context.Context, u *volumeUser) error {
	var held, keys []byte
	if err := u.do(ctx, u.lun, dataIn([16]byte{0x5E, prReadReservation, 7: 0x10}, &held)); err != nil {
		return err
	}
	if len(held) < 24 || binary.BigEndian.Uint64(held[8:]) != hostKey(u.host) || held[21] != prRegistrantsOnly {
		return fmt.Errorf("the reservation is % X", held)
	}
	if err := u.do(ctx, u.lun, dataIn([16]byte{0x5E, prReadKeys, 7: 0x10}, &keys)); err != nil {
		return err
	}
	if got, want := len(keys)/8-1, (len(h.hosts)-1)*len(u.paths); got != want {
		return fmt.Errorf("%d registrations, want %d", got, want)
	}
	return nil
}

// useData replaces one of the host's blocks in some rounds, and competes for the counter in others.
func (h *Hypervisors) useData(ctx context.Context, u *volumeUser, round uint64) error {
	if h.isDatastore(u) && int(u.lun) == int(round)%h.cfg.Datastores {
		if err := h.increment(ctx, u); err != nil {
			return fmt.Errorf("counter: %w", err)
		}
	}
	if h.isFenced(u) || (round+uint64(u.lun))%dataEvery != 0 {
		return nil
	}
	i := int(round / dataEvery % dataBlocks)
	if err := u.verify(ctx, u.multipath, i); err != nil {
		return err
	}
	u.versions[i] = round
	return u.write(ctx, i, round)
}

// increment raises a datastore's counter by one. If two hosts could both win, the sum of the counters would be too low.
func (h *Hypervisors) increment(ctx context.Context, u *volumeUser) error {
	for {
		old, err := u.read(ctx, u.lun, counterSector, sectorLen)
		if err != nil {
			return err
		}
		err = u.exchange(ctx, counterSector, old, u.sector(binary.BigEndian.Uint64(old)+1))
		if err == nil {
			h.increments.Add(1)
		}
		if !errors.Is(err, initiator.ErrMiscompare) {
			return err
		}
	}
}

// Stop ends the rounds. Each host's heartbeats and data are then read by another host, and the counters are added up.
func (h *Hypervisors) Stop(ctx context.Context) error {
	h.stopping.Store(true)
	if err := h.working.Wait(); err != nil {
		return err
	}
	var sum uint64
	for _, u := range h.users {
		if err := u.verifyAll(ctx, h.hosts[(u.host+1)%len(h.hosts)]); err != nil {
			return fmt.Errorf("%s, LUN %d: %w", u.name, u.lun, err)
		}
		if u.host > 0 {
			continue
		}
		counter, err := u.read(ctx, u.lun, counterSector, sectorLen)
		if err != nil {
			return err
		}
		sum += binary.BigEndian.Uint64(counter)
	}
	if want := h.increments.Load(); sum != want || sum == 0 {
		return fmt.Errorf("the counters add up to %d after %d increments", sum, want)
	}
	return nil
}

// sector returns a sector with a number and the host's name.
func (u *volumeUser) sector(n uint64) []byte {
	b := make([]byte, sectorLen)
	binary.BigEndian.PutUint64(b, n)
	copy(b[8:], u.name)
	return b
}

func (u *volumeUser) exchange(ctx context.Context, sector uint64, old, next []byte) error {
	return u.do(ctx, u.lun, func(ctx context.Context, s *initiator.Session) error {
		return s.CompareAndWrite(ctx, sector, old, next)
	})
}

// block returns the address of one of the host's blocks, in units of BlockLen, and its content in a version.
func (u *volumeUser) block(i int, version uint64) (address uint64, content []byte) {
	address = uint64(firstBlock + u.host*dataBlocks + i)
	content = make([]byte, BlockLen)
	fill(content, uint64(u.lun), address, version)
	return address, content
}

func (u *volumeUser) write(ctx context.Context, i int, version uint64) error {
	address, content := u.block(i, version)
	return u.do(ctx, u.lun, func(ctx context.Context, s *initiator.Session) error {
		return s.Write(ctx, address*BlockLen/sectorLen, sectorLen, content)
	})
}

func (m *multipath) read(ctx context.Context, lun uint16, sector uint64, length int) ([]byte, error) {
	data := make([]byte, length)
	err := m.do(ctx, lun, func(ctx context.Context, s *initiator.Session) error { return s.Read(ctx, sector, sectorLen, data) })
	return data, err
}

// verify has a host read one of u's blocks.
func (u *volumeUser) verify(ctx context.Context, reader *multipath, i int) error {
	address, want := u.block(i, u.versions[i])
	got, err := reader.read(ctx, u.lun, address*BlockLen/sectorLen, BlockLen)
	if err == nil && !bytes.Equal(got, want) {
		return fmt.Errorf("block %d begins with %x, want version %d", address, got[:headerLen], u.versions[i])
	}
	return err
}

// verifyAll has a host read u's blocks and its heartbeat.
func (u *volumeUser) verifyAll(ctx context.Context, reader *multipath) error {
	for i := range dataBlocks {
		if err := u.verify(ctx, reader, i); err != nil {
			return err
		}
	}
	got, err := reader.read(ctx, u.lun, uint64(u.host), sectorLen)
	if err == nil && !bytes.Equal(got, u.heartbeat) {
		return fmt.Errorf("the heartbeat begins with %x, want %x", got[:8], u.heartbeat[:8])
	}
	return err
}
