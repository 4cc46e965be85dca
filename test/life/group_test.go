package life

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/testsupport/rig/initiator"
	"github.com/ashlar-storage/ashlar/internal/testsupport/testcluster"
	"github.com/ashlar-storage/ashlar/internal/testsupport/transcript"
)

const (
	// initiatorPrefix and a host's name are its iSCSI name.
	initiatorPrefix = "iqn.2026-01.example.test:"
	// groupTarget is the target of the host group.
	groupTarget = initiatorPrefix + "group"
	groupLUNs   = 3
	// noVolume is the id of the volume at a free LUN.
	noVolume uint64 = 0
	// sampleBlocks is the number of blocks that a reader reads at each LUN. No volume is smaller.
	sampleBlocks = 32
	// sampleMax is how long a reader waits for them.
	sampleMax = 300 * time.Millisecond
)

// readers are the hosts of the group. They only read, and log in again each time.
var readers = []string{"reader-1", "reader-2"}

// group is the model of the host group.
type group struct {
	created bool
	// luns has the id of the volume at each LUN.
	luns [groupLUNs]*setting[uint64]
	// allowed is the access list, by the names of the readers.
	allowed map[string]*setting[bool]
	// sampled is the last time at which the readers have read, and samplings counts how often.
	sampled   time.Time
	samplings int
}

func newGroup() group {
	g := group{allowed: map[string]*setting[bool]{}}
	for lun := range g.luns {
		g.luns[lun] = newSetting(noVolume)
	}
	for _, reader := range readers {
		g.allowed[reader] = newSetting(false)
	}
	return g
}

func (g *group) forgetChanges(after time.Time) {
	described := false
	for _, s := range g.luns {
		s.forgetChanges(after)
		if !s.isCertain() { // two volumes may claim the LUN, or one volume two LUNs
			s.allow(noVolume)
		}
		described = described || !s.mayBe(noVolume)
	}
	for _, s := range g.allowed {
		s.forgetChanges(when(described, after)) // only the copysets of its volumes know a target's access list
	}
}

// mapVolume is the effect of "target map TARGET VOLUME --lun LUN".
func (l *life) mapVolume(c *command) {
	v := l.named(c.args[1])
	l.supersedeLUNs(v)
	propose(c, l.group.luns[number(c.flag("--lun"))], v.listed.GetId())
	c.ended = func(transcript.Result) { v.accessChanged = time.Now() }
}

// unmapVolume is the effect of "target unmap TARGET --lun LUN".
func (l *life) unmapVolume(c *command) {
	lun := l.group.luns[number(c.flag("--lun"))]
	l.changeAccess(c, lun)
	if l.recovering { // the command may remove the backup's volume, before the newer one arrives
		lun.allow(noVolume)
		return
	}
	propose(c, lun, noVolume)
}

// supersedeLUNs is for a command that maps or deletes a volume. After a metadata restore, the volume then does not get back
// the LUN that only its copysets know.
func (l *life) supersedeLUNs(v *volume) {
	for _, lun := range l.group.luns {
		if l.recovering && lun.mayBe(v.listed.GetId()) {
			lun.allow(noVolume)
		}
	}
}

// setAllowed is the effect of "target allow" and "target deny", with --initiator.
func (l *life) setAllowed(c *command, allowed bool) {
	l.changeAccess(c, l.group.luns[:]...)
	propose(c, l.group.allowed[strings.TrimPrefix(c.flag("--initiator"), initiatorPrefix)], allowed)
}

// changeAccess notes that a command changes the access to the volumes at some LUNs.
func (l *life) changeAccess(c *command, luns ...*setting[uint64]) {
	var ids []uint64
	for _, lun := range luns {
		ids = append(ids, lun.possible()...)
	}
	c.ended = func(transcript.Result) {
		for id, v := range l.volumes {
			mark(&v.accessChanged, slices.Contains(ids, id))
		}
	}
}

// volumeAt returns the id of the volume at a LUN of a listed target.
func volumeAt(target *metav1.Target, lun int) uint64 {
	return first(target.GetLuns(), func(listed *metav1.LUN) bool { return int(listed.GetLun()) == lun }).GetVolumeId()
}

// admits reports whether the access list of a listed target has a reader.
func admits(target *metav1.Target, reader string) bool {
	return slices.ContainsFunc(target.GetInitiators(), func(i *metav1.Initiator) bool { return i.GetName() == initiatorPrefix+reader })
}

// releaseCommands returns the commands that take a volume from all its hosts, so that it can be deleted.
func (l *life) releaseCommands(name string) (commands []string) {
	for _, lun := range l.seen.group.GetLuns() {
		if lun.GetVolume() == name {
			commands = append(commands, fmt.Sprintf("target unmap %s --lun %d --yes", groupTarget, lun.GetLun()))
		}
	}
	return append(commands, "volume unbind "+name+" --yes")
}

func (l *life) checkGroup(listed *metav1.Target) {
	for lun, s := range l.group.luns {
		id := volumeAt(listed, lun)
		if l.volumes[id] != nil && l.isListedWithoutData(l.volumes[id]) {
			id = noVolume
		}
		checkSetting(l, fmt.Sprint("the id of the volume at LUN ", lun), s, id)
	}
	for _, reader := range readers {
		checkSetting(l, "the access of "+reader, l.group.allowed[reader], admits(listed, reader))
	}
}

// sample is the attempt of a reader to read at a LUN.
type sample struct {
	reader string
	lun    int
	// serial is the serial number of the logical unit.
	serial string
	read   *operation
}

// sampleDuringRecovery lets the readers read after a metadata restore, at growing intervals.
func (l *life) sampleDuringRecovery() {
	if l.recovering && time.Since(l.group.sampled) > max(time.Second, time.Since(l.restoredAt)/3) {
		l.sampleLUNs()
	}
}

// sampleLUNs lets each reader try each LUN, and checks the data that they get. It uses the working gateways in turn.
func (l *life) sampleLUNs() (samples []*sample) {
	gateways := those(l.cluster.Gateways, func(g *testcluster.Gateway) bool { return l.works(g.Daemon) && !l.hadTrouble(g.Daemon) })
	if !l.group.created || len(gateways) == 0 {
		return nil
	}
	l.group.sampled = time.Now()
	l.group.samplings++
	portal := gateways[l.group.samplings%len(gateways)].Address
	ctx, cancel := l.within(sampleMax)
	defer cancel()
	var sessions sync.WaitGroup
	for _, reader := range readers {
		var own []*sample
		for lun := range groupLUNs {
			own = append(own, &sample{reader: reader, lun: lun, read: newOperation(opRead, 0, sampleBlocks)})
		}
		samples = append(samples, own...)
		sessions.Go(func() {
			takeSamples(ctx, initiator.Config{Portal: portal, Target: groupTarget, Name: initiatorPrefix + reader}, own)
		})
	}
	sessions.Wait()

	time.Sleep(tick)
	l.truth.update()
	l.recordIO()
	for _, s := range samples {
		if s.read.err == nil {
			l.checkSample(s)
		}
	}
	return samples
}

// takeSamples reads at several LUNs in one session, without retries.
func takeSamples(ctx context.Context, login initiator.Config, samples []*sample) {
	start := time.Now()
	session, err := initiator.Dial(ctx, login)
	if err != nil {
		for _, s := range samples {
			s.read.err = err
		}
		return
	}
	defer session.Close()
	var reads sync.WaitGroup
	for _, s := range samples {
		reads.Go(func() {
			s.read.start = start
			s.read.err = s.take(ctx, session.Unit(uint16(s.lun)))
			s.read.end = time.Now()
		})
	}
	reads.Wait()
	session.Logout(ctx)
}

func (s *sample) take(ctx context.Context, unit *initiator.Session) error {
	const inquiry, vitalProductData, unitSerialNumber = 0x12, 0x01, 0x80 // SPC-4 6.6 and 7.8.18
	err := unit.Ready(ctx)
	if err != nil {
		return err
	}
	page := &initiator.Command{CDB: [16]byte{inquiry, vitalProductData, unitSerialNumber, 4: 255}, In: make([]byte, 255)}
	_, err = unit.Do(ctx, page)
	if err != nil {
		return err
	}
	s.serial = string(page.In[4:][:page.In[3]])
	_, size, err := unit.Capacity(ctx)
	if err != nil {
		return err
	}
	data := make([]byte, sampleBlocks*blockSize)
	err = unit.Read(ctx, 0, size, data)
	if err != nil {
		return err
	}
	s.read.read = stampsOf(data, 0)
	return nil
}

// checkSample checks that a reader was allowed to read, and has got the current data of the right volume.
func (l *life) checkSample(s *sample) {
	mayBeAtGateway := func(replaced time.Time) bool { return l.unmanaged.learned(replaced).After(s.read.start) }
	what := fmt.Sprintf("%s has read at LUN %d at %s", s.reader, s.lun, clock(s.read.start))
	if !slices.Contains(l.group.allowed[s.reader].values(mayBeAtGateway), true) {
		violated("data", "%s, although it was denied\n%s", what, l.describe())
	}
	for id, v := range l.volumes {
		if v.listed.GetSerial() == s.serial {
			s.read.volume = v
			want := l.group.luns[s.lun].values(mayBeAtGateway)
			if !slices.Contains(want, id) {
				violated("data", "%s, and got the data of volume %d instead of one of %v\n%s", what, id, want, l.describe())
			}
		}
	}
	if s.read.volume == nil {
		violated("data", "%s, and got a volume with the unknown serial number %q", what, s.serial)
	}
	s.read.host = &host{name: s.reader}
	l.checkRead(s.read)
}

// checkLUNs checks that the readers of a healthy cluster get the data at each LUN that is listed for them, and no other.
func (l *life) checkLUNs() {
	if !l.group.created {
		return
	}
	l.await("data", noticeMax, func() error {
		samples := l.sampleLUNs()
		if len(samples) == 0 {
			return errors.New("no gateway works")
		}
		for _, s := range samples {
			entitled := admits(l.seen.group, s.reader) && volumeAt(l.seen.group, s.lun) != noVolume
			if entitled && s.read.err != nil && !isMediumError(s.read.err) { // checkData judges unreadable blocks
				return fmt.Errorf("%s cannot read at LUN %d: %w", s.reader, s.lun, s.read.err)
			}
		}
		return nil
	})
}
