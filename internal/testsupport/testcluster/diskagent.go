package testcluster

import (
	"context"
	"fmt"
	"path"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/base/iolock"
	"github.com/ashlar-storage/ashlar/internal/base/wait"
	"github.com/ashlar-storage/ashlar/internal/control/apistate"
	"github.com/ashlar-storage/ashlar/internal/testsupport/simnet"
	"github.com/ashlar-storage/ashlar/storage/metaclient"
	"github.com/ashlar-storage/ashlar/storage/trust"
)

// DriveModel is the model of all drives of a DiskAgent.
const DriveModel = "Test SSD"

// DiskAgent stands in for the disk agent of a machine. It reports the machine's drives, starts a chunkserver when it is
// ordered to add one, stops a chunkserver that is being removed, and erases its drive in two steps if it may.
// It does not take the disks of other machines.
type DiskAgent struct {
	machine *Machine
	end     func()

	mu        iolock.Mutex
	drives    []*drive
	plugged   int
	additions []*metav1.DiskOrderStatus
	uses      []*metav1.DiskUse
}

// drive is a drive of a DiskAgent. It is a disk of the machine if server is set.
type drive struct {
	device *metav1.OtherDevice
	health *metav1.DriveHealth
	server *Chunkserver
	pulled bool
	// addition is the order that has started server, until that serves.
	addition *metav1.DiskOrderStatus
	// uuid is that of the file system, and erasure is set if it is to be erased.
	uuid    string
	erasure *metav1.DriveErasure
}

// RunDiskAgent starts a disk agent on a machine with a certificate. It restarts the machine's chunkservers, so that the
// one with the id N is on a healthy drive with the serial number DISK-N.
func (m *Machine) RunDiskAgent() *DiskAgent { return m.runDiskAgent(true) }

// RunDiskAgentWithoutUUIDs is RunDiskAgent with an agent that reports no UUIDs for those drives, so that their records
// stay without one.
func (m *Machine) RunDiskAgentWithoutUUIDs() *DiskAgent { return m.runDiskAgent(false) }

func (m *Machine) runDiskAgent(uuids bool) *DiskAgent {
	c := m.cluster
	c.t.Helper()
	a := &DiskAgent{machine: m}
	for _, s := range c.Chunkservers {
		if s.Machine != m {
			continue
		}
		id := s.id()
		d := a.plug(&metav1.OtherDevice{Serial: fmt.Sprint("DISK-", id), Chunkserver: id})
		s.Stop()
		d.use(s)
		if !uuids {
			d.uuid = ""
		}
		s.AwaitReady()
	}
	a.Start()
	return a
}

// id returns the id of the chunkserver that is up at the address of s, or 0.
func (s *Chunkserver) id() uint64 {
	c := s.cluster
	ctx, cancel := context.WithTimeout(c.t.Context(), callMax)
	defer cancel()
	list, _ := c.Admin.ListChunkservers(ctx, &metav1.ListChunkserversRequest{}) // the id is not known then
	for _, listed := range list.GetChunkservers() {
		if listed.GetAddress() == s.Address && listed.GetState() != metav1.ChunkserverState_CHUNKSERVER_STATE_DOWN {
			return listed.GetId()
		}
	}
	return 0
}

// use starts a chunkserver on the drive.
func (d *drive) use(s *Chunkserver) {
	d.server = s
	d.uuid = "uuid-of-" + d.device.GetSerial()
	d.erasure = nil
	device := d.device.GetDevice()
	s.setDevice(path.Base(device), device, map[string]string{"serial": d.device.GetSerial(), "device/model": d.device.GetModel()})
	s.Start()
}

// Start resumes the reports after Stop. It returns when the first one has been sent.
func (a *DiskAgent) Start() {
	m := a.machine
	c := m.cluster
	c.t.Helper()
	identity, err := trust.Open(m.IdentityDir, trust.Chunkserver, nil)
	c.check(err)
	identity.SetDialer(simnet.Current().NewNode(m.IP).Dial)
	client, err := metaclient.Dial(c.MetaAddresses(), metaclient.Options{Identity: identity})
	c.check(err)
	ctx, cancel := context.WithCancel(c.t.Context())
	done := make(chan struct{})
	a.end = func() {
		cancel()
		<-done
	}
	c.t.Cleanup(a.end)
	a.step(ctx, client)
	go func() {
		defer close(done)
		defer client.Close() //nolint:errcheck // nothing is lost
		for wait.Sleep(ctx, 2*time.Second) == nil {
			a.step(ctx, client)
		}
	}()
}

// Stop ends the reports. Faults of the machine's daemons do not.
func (a *DiskAgent) Stop() { a.end() }

// Plug adds a blank, healthy drive of the size of the cluster's disks.
func (a *DiskAgent) Plug(serial string) {
	a.PlugDevice(&metav1.OtherDevice{Serial: serial, Free: true})
}

// PlugDevice adds a healthy device. It sets the path and the model, and the size unless that is given.
func (a *DiskAgent) PlugDevice(device *metav1.OtherDevice) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.plug(device)
}

func (a *DiskAgent) plug(device *metav1.OtherDevice) *drive {
	a.plugged++
	device.Device = fmt.Sprintf("/dev/sd%c", 'a'+a.plugged)
	device.Model = DriveModel
	if device.GetSize() == 0 {
		device.Size = uint64(a.machine.cluster.cfg.DiskSize)
	}
	d := &drive{device: device, health: &metav1.DriveHealth{State: apistate.DriveOK, WearPercent: new(uint32(3)), TemperatureCelsius: new(int32(35))}}
	a.drives = append(a.drives, d)
	return d
}

// Pull takes a drive out, and kills its chunkserver. The disk stays in the machine's configuration.
func (a *DiskAgent) Pull(serial string) {
	a.mu.Lock()
	defer a.mu.Unlock()
	d := a.find(serial)
	d.pulled = true
	if d.server != nil {
		d.server.Kill()
	}
}

// SetHealth replaces what SMART reports about a drive. With nil, it reports nothing.
func (a *DiskAgent) SetHealth(serial string, health *metav1.DriveHealth) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.find(serial).health = health
}

// Use returns what the last reply has said about a chunkserver, or nil.
func (a *DiskAgent) Use(chunkserver uint64) *metav1.DiskUse {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.useOf(chunkserver)
}

func (a *DiskAgent) useOf(chunkserver uint64) *metav1.DiskUse {
	for _, u := range a.uses {
		if u.GetChunkserver() == chunkserver {
			return u
		}
	}
	return nil
}

func (a *DiskAgent) find(serial string) *drive {
	i := slices.IndexFunc(a.drives, func(d *drive) bool { return !d.pulled && d.device.GetSerial() == serial })
	if i < 0 {
		a.machine.cluster.t.Fatalf("%s has no drive %q", a.machine.Name, serial)
	}
	return a.drives[i]
}

// step sends one report, and acts on the reply.
func (a *DiskAgent) step(ctx context.Context, client *metaclient.Client) {
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	reply, err := client.Trust().ReportDisks(ctx, a.report())
	if err != nil { // the next one follows
		return
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	a.uses = reply.GetChunkservers()
	for _, d := range a.drives {
		a.follow(d)
	}
	for _, order := range reply.GetAdditions() {
		if !slices.ContainsFunc(a.additions, func(s *metav1.DiskOrderStatus) bool { return s.GetId() == order.GetId() }) {
			a.additions = append(a.additions, a.add(order))
		}
	}
}

func (a *DiskAgent) report() *metav1.ReportDisksRequest {
	a.mu.Lock()
	defer a.mu.Unlock()
	r := &metav1.ReportDisksRequest{Additions: a.additions}
	for _, d := range a.drives {
		if d.server != nil {
			r.Disks = append(r.Disks, &metav1.ReportedDisk{Dir: d.server.Config.Dir, Chunkserver: d.device.GetChunkserver(), Missing: d.pulled, Uuid: d.uuid})
		} else if !d.pulled {
			r.Devices = append(r.Devices, d.device)
		}
		if d.erasure != nil && !d.pulled {
			r.Erasures = append(r.Erasures, d.erasure)
		}
		if d.health != nil && !d.pulled {
			h := &metav1.DriveHealth{Device: d.device.GetDevice(), Model: d.device.GetModel(), Serial: d.device.GetSerial()}
			proto.Merge(h, d.health)
			r.Drives = append(r.Drives, h)
		}
	}
	return proto.CloneOf(r)
}

// follow completes the addition of a disk, or releases one that is being removed.
func (a *DiskAgent) follow(d *drive) {
	if d.addition != nil {
		if id := d.server.id(); id != 0 {
			d.device.Chunkserver = id
			d.addition.Chunkserver = id
			d.addition.State = apistate.OrderDone
			d.addition = nil
		}
	}
	use := a.useOf(d.device.GetChunkserver())
	state := use.GetState()
	if d.server != nil && (state == apistate.UseRemoving || state == apistate.UseRemoved) {
		d.server.Stop()
		d.server = nil
		d.device.Reason = "has the data of a removed disk"
		if use.GetErase() {
			d.erasure = &metav1.DriveErasure{
				Disk: use.GetChunkserver(), Device: d.device.GetDevice(), Serial: d.device.GetSerial(), State: apistate.ErasureWaiting, TotalBytes: d.device.GetSize(),
			}
		}
	}
	d.erase(use)
}

// erase takes the next step of the drive's erasure, if it has one.
func (d *drive) erase(use *metav1.DiskUse) {
	switch e := d.erasure; {
	case e.GetState() == apistate.OrderRunning:
		e.State = apistate.OrderDone
		e.DoneBytes = e.GetTotalBytes()
		d.device.Chunkserver = 0
		d.device.Reason = ""
		d.device.Free = true
	case e.GetState() != apistate.ErasureWaiting:
	case !use.GetErase():
		d.erasure = nil
	case use.GetState() == apistate.UseRemoved:
		e.State = apistate.OrderRunning
		e.DoneBytes = e.GetTotalBytes() / 2
		d.device.Reason = "is being erased"
	}
}

// add carries out an order.
func (a *DiskAgent) add(order *metav1.DiskOrder) *metav1.DiskOrderStatus {
	for _, d := range a.drives {
		usable := d.device.GetFree() || d.device.GetUnknownData() && order.GetUnknownData()
		if d.pulled || !usable || d.device.GetSerial() != order.GetSerial() {
			continue
		}
		d.device.Free = false
		d.device.UnknownData = false
		d.addition = &metav1.DiskOrderStatus{Id: order.GetId(), State: apistate.OrderRunning, Step: "formatting " + d.device.GetDevice()}
		d.use(a.machine.cluster.newChunkserver(a.machine, func(s *Chunkserver) {
			s.Disk.Resize(int64(d.device.GetSize()))
			if order.GetPool() != "" {
				s.Config.Pool = order.GetPool()
			}
		}))
		return d.addition
	}
	return &metav1.DiskOrderStatus{Id: order.GetId(), State: apistate.OrderFailed, Error: "no blank drive has that serial number"}
}
