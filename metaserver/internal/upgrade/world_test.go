package upgrade

import (
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/base/action"
	"github.com/ashlar-storage/ashlar/internal/control/apistate"
	"github.com/ashlar-storage/ashlar/storage/level"
)

// The versions of the world. The daemon of crashes never starts, and the gateway refuses to hand over to refused.
const (
	v1, v2           = "1", "2"
	crashes, refused = "crashes", "refused"
)

// Times are in ticks of stepEvery.
const (
	second = int(time.Second / stepEvery)
	// noticeMax is how long a failure may stay unnoticed: the age of a report, and the delivery of the order.
	noticeMax = 5 * second
)

// box is a machine with its supervisor.
type box struct {
	name               string
	installed, running string
	off                bool
	order              *metav1.OrderStatus
	target             string
	// upAt is when its restarting daemons are back, and caughtUpAt when its replicas are.
	upAt, caughtUpAt int
	// outSince is when it went out of service, and planned is true if an order did that.
	outSince int
	planned  bool
	restarts uint32
	// reply is an order on its way, which arrives before the next report.
	reply *metav1.MachineOrder

	// report and reportedAt are what the active metaserver knows. report is nil at the start of a term.
	report     *Machine
	reportedAt int
}

// world is a cluster in which any three machines share a quorum.
type world struct {
	t     *testing.T
	rnd   *rand.Rand
	tick  int
	boxes []*box
	// stored is the record in etcd.
	stored []byte
	// loss is the percentage of reports and replies that are lost, and of transactions that end the term.
	loss int

	// The active metaserver's memory.
	active  *box
	record  *Record
	timers  Timers
	text    string
	offered map[string]*metav1.MachineOrder

	accepted bool
	// restarted lists the machines whose daemons an order has restarted.
	restarted []string
	log       []string
}

func newWorld(t *testing.T, seed uint64, machines int) *world {
	w := &world{t: t, rnd: rand.New(rand.NewPCG(seed, 1)), stored: []byte("{}"), log: []string{fmt.Sprint("seed ", seed)}}
	for range machines {
		w.join(v1)
	}
	w.failover(w.boxes[0])
	w.run(2 * second)
	return w
}

func (w *world) join(version string) *box {
	w.boxes = append(w.boxes, &box{name: fmt.Sprint("m", len(w.boxes)+1), installed: version, running: version})
	return w.boxes[len(w.boxes)-1]
}

func (w *world) note(format string, args ...any) {
	w.log = append(w.log, fmt.Sprint(w.tick, " ", fmt.Sprintf(format, args...)))
}

func (w *world) fatalf(format string, args ...any) {
	w.t.Helper()
	w.t.Fatalf("%s\n%s\n%s\n%s", fmt.Sprintf(format, args...), w.log[0], strings.Join(w.log[max(len(w.log)-40, 1):], "\n"), w.text)
}

func (w *world) chance(percent int) bool { return w.rnd.IntN(100) < percent }

func (w *world) time(tick int) time.Time {
	return time.Unix(1e9, 0).Add(time.Duration(tick) * stepEvery)
}

func (w *world) install(version string) {
	w.note("install %s", version)
	for _, b := range w.boxes {
		b.installed = version
	}
}

// failover starts a term on a machine. The previous metaserver was of a release with a further field.
func (w *world) failover(to *box) {
	w.note("failover to %s", to.name)
	if !strings.Contains(string(w.stored), `"future"`) {
		w.stored = []byte(strings.Replace(`{"future":[1],`+string(w.stored[1:]), ",}", "}", 1))
	}
	w.active = to
	w.record = &Record{}
	w.timers = Timers{}
	w.offered = map[string]*metav1.MachineOrder{}
	if err := json.Unmarshal(w.stored, w.record); err != nil {
		w.fatalf("%v", err)
	}
	for _, b := range w.boxes {
		b.report = nil
	}
}

func (w *world) anyBox() *box { return w.boxes[w.rnd.IntN(len(w.boxes))] }

func (w *world) serving(b *box) bool { return !b.off && b.running != crashes && w.tick >= b.caughtUpAt }

// interrupt takes a machine out of service for a while.
func (w *world) interrupt(b *box, planned bool) {
	if w.serving(b) {
		b.outSince = w.tick
		b.planned = planned
	}
	b.upAt = w.tick + 1 + w.rnd.IntN(3*second)
	b.caughtUpAt = b.upAt + w.rnd.IntN(8*second)
}

func (w *world) powerOff(b *box) {
	w.note("%s off", b.name)
	w.interrupt(b, false)
	b.off = true
	b.order = nil
	b.reply = nil
}

func (w *world) powerOn(b *box) {
	if b.off {
		w.note("%s on", b.name)
		w.interrupt(b, false)
		b.off = false
		b.running = b.installed
		b.restarts = 0
	}
}

func (w *world) crash(b *box) {
	w.note("a daemon of %s crashes", b.name)
	w.interrupt(b, false)
	b.restarts++
}

// take begins an order, and checks the invariants.
func (w *world) take(b *box, o *metav1.MachineOrder) {
	if o == nil || o.GetId() == b.order.GetId() {
		return
	}
	w.note("%s takes %s", b.name, o.GetId())
	b.order = &metav1.OrderStatus{Id: o.GetId(), State: apistate.OrderRunning, Step: "restarting a daemon"}
	b.target = o.GetUpgrade().GetVersion()
	if b.target != b.installed || b.running == b.target || b.target == refused {
		return
	}
	for _, other := range w.boxes {
		switch {
		case other == b || w.serving(other):
		case other.planned && other.running != crashes:
			w.fatalf("%s restarts before %s has caught up", b.name, other.name)
		case w.tick-other.outSince > noticeMax:
			w.fatalf("%s restarts although %s is out of service", b.name, other.name)
		}
	}
	if len(w.boxes) < 3 && !w.accepted {
		w.fatalf("%s restarts, and nobody has accepted the pause", b.name)
	}
	w.interrupt(b, true)
	b.running = b.target
	w.restarted = append(w.restarted, b.name)
	if b == w.active {
		w.failover(w.boxes[(slices.Index(w.boxes, b)+1)%len(w.boxes)])
	}
}

// supervise advances a machine by one tick.
func (w *world) supervise(b *box) {
	if b.off {
		return
	}
	if b.order.GetState() == apistate.OrderRunning && w.tick >= b.upAt {
		b.order = &metav1.OrderStatus{Id: b.order.GetId(), State: apistate.OrderDone}
		if b.running != b.target || b.running == crashes {
			b.order.State = apistate.OrderFailed
			b.order.Step = "switching to " + b.target
			b.order.Error = "it does not work"
		}
	}
	due := (w.tick+slices.Index(w.boxes, b))%second == 0
	o := b.reply
	if due || w.chance(50) {
		b.reply = nil
		w.take(b, o)
	}
	if !due || w.active.off || w.chance(w.loss) {
		return
	}
	b.reportedAt = w.tick
	b.report = &Machine{
		ID: b.name, Name: b.name, Reporting: true, Order: b.order, Running: []string{b.running}, Restarts: b.restarts,
		Installed: &metav1.InstalledBinary{Version: b.installed, Level: uint32(level.Newest), Pending: b.installed != b.running},
	}
	if !w.serving(b) {
		b.report.Unready = "its replicas are catching up"
	}
	if b.running == crashes && w.tick > b.upAt {
		b.report.Crashing = "chunkserver 1 keeps failing: panic"
	}
	if !w.chance(w.loss) {
		b.reply = w.offered[b.name]
	}
}

// cluster returns what the active metaserver sees.
func (w *world) cluster() *Cluster {
	c := &Cluster{Now: w.time(w.tick), Level: level.Newest}
	for _, b := range w.boxes {
		m := Machine{ID: b.name, Name: b.name}
		if b.report != nil {
			m.Running = b.report.Running
			if w.tick-b.reportedAt <= 5*second {
				m = *b.report
			}
		}
		m.Active = b == w.active
		c.Machines = append(c.Machines, &m)
	}
	c.Risks = func(m *Machine, since time.Time) (out []Risk) {
		if len(w.boxes) < 3 {
			out = append(out, Risk{Text: "I/O pauses.", Inherent: true})
		}
		for _, b := range w.boxes {
			fresh := b.report != nil && w.tick-b.reportedAt <= 3*second && w.time(b.reportedAt).After(since)
			if b.name != m.ID && (!fresh || b.report.Unready != "") {
				out = append(out, Risk{Text: b.name + " is missing.", Remedy: action.Remedy{action.Words("Wait.")}, Temporary: b.report == nil || b.report.Crashing == ""})
			}
		}
		return out
	}
	return c
}

// store commits a record. With loss, the term may end before or after that.
func (w *world) store(next *Record) {
	if next == w.record {
		return
	}
	if w.chance(w.loss) {
		w.failover(w.anyBox())
		return
	}
	var err error
	if w.stored, err = json.Marshal(next); err != nil || !strings.Contains(string(w.stored), `"future":[1]`) {
		w.fatalf("the unknown field is lost: %s, %v", w.stored, err)
	}
	w.note("%s to %s: %s %s %s %s", next.State, next.Version, next.Machine, next.Phase, next.Order, next.Problem)
	w.record = next
	if w.chance(w.loss) {
		w.failover(w.anyBox())
	}
}

// command applies the result of an administrator's command, and returns its error.
func (w *world) command(next *Record, err error) error {
	if err == nil && !w.active.off {
		w.store(next)
	}
	return err
}

func (w *world) start(acceptPause bool) error {
	w.accepted = w.accepted || acceptPause
	q := &metav1.StartUpgradeRequest{AcceptPause: acceptPause, MachineTimeoutSeconds: 30}
	return w.command(start(w.record, w.cluster(), q, fmt.Sprint("u", w.tick)))
}

// run advances the world.
func (w *world) run(ticks int) {
	for range ticks {
		w.tick++
		for _, b := range w.boxes {
			w.supervise(b)
		}
		if w.active.off {
			w.failover(w.anyBox())
			continue
		}
		r := w.record
		d := Step(r, w.cluster(), w.timers)
		w.timers = d.Timers
		w.text = d.Text
		w.offered = map[string]*metav1.MachineOrder{r.Machine: d.Order}
		if d.Order != nil && (d.Order.GetId() != r.Order || r.Phase != Restarting) {
			w.fatalf("an order is given that is not stored")
		}
		if d.Record == nil {
			continue
		}
		if d.Record.Phase == Restarting && r.Phase != Restarting && r.State != Running {
			w.fatalf("a machine begins while the upgrade is %s", r.State)
		}
		w.store(d.Record)
	}
}

// until runs until a condition holds.
func (w *world) until(what string, holds func() bool) {
	w.t.Helper()
	for end := w.tick + 600*second; !holds(); w.run(1) {
		if w.tick > end {
			w.fatalf("waiting for %s", what)
		}
	}
}

// begin installs a version, and starts the upgrade.
func (w *world) begin(version string) {
	w.t.Helper()
	w.install(version)
	w.run(2 * second)
	w.until("the start", func() bool { return w.start(len(w.boxes) < 3) == nil && w.record.Version == version })
}

// ends runs until the upgrade has ended in a state. Its problem must contain text.
func (w *world) ends(state, text string) {
	w.t.Helper()
	w.until("the end", func() bool { return w.record.State != Running && !w.record.Busy() })
	if r := w.record; r.State != state || !strings.Contains(r.Problem, text) {
		w.fatalf("the upgrade is %s (%s), want %s (%s)", r.State, r.Problem, state, text)
	}
	for _, b := range w.boxes {
		if state == Done && b.running != w.record.Version {
			w.fatalf("%s runs version %s", b.name, b.running)
		}
	}
}

// hasRestarted checks which machines have restarted since the last call.
func (w *world) hasRestarted(want string) {
	w.t.Helper()
	if got := strings.Join(w.restarted, " "); got != want {
		w.fatalf("the machines %q have restarted, want %q", got, want)
	}
	w.restarted = nil
}

// reaches runs until a machine has taken its order.
func (w *world) reaches(b *box) {
	w.t.Helper()
	w.until("the turn of "+b.name, func() bool { return b.order.GetState() == apistate.OrderRunning })
}
