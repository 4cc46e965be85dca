package machine

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"time"

	"go.uber.org/zap"
	"google.golang.org/protobuf/proto"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/base/wait"
	"github.com/ashlar-storage/ashlar/internal/control/apistate"
	"github.com/ashlar-storage/ashlar/internal/machine/reexec"
)

const (
	// ordersMax is the number of orders that are remembered.
	ordersMax = 16
	// stopDelayMax bounds StopOrder.DelayMs.
	stopDelayMax = time.Minute
	// lastReportMax is how long a supervisor without daemons tries to report that before it exits.
	lastReportMax = 3 * time.Second
)

// order is an order that the supervisor has accepted. The loop owns status, which is replaced and never modified.
type order struct {
	status  *metav1.OrderStatus
	upgrade *metav1.UpgradeOrder
	stop    *metav1.StopOrder
	// restartGateway replaces the handover with a restart. Only a local command can set it.
	restartGateway bool
}

func (o *order) running() bool { return o.status.GetState() == apistate.OrderRunning }

// change replaces the status of a running order.
func (o *order) change(f func(*metav1.OrderStatus)) {
	if o.running() {
		o.status = proto.CloneOf(o.status)
		f(o.status)
	}
}

// findOrder returns the order with an id, or nil.
func (s *supervisor) findOrder(id string) *order {
	if i := slices.IndexFunc(s.orders, func(o *order) bool { return o.status.GetId() == id }); i >= 0 {
		return s.orders[i]
	}
	return nil
}

// accept starts an order, unless it is known. It replaces one that is running.
func (s *supervisor) accept(m *metav1.MachineOrder, restartGateway bool) {
	if s.findOrder(m.GetId()) != nil || s.ending {
		return
	}
	for _, old := range s.orders {
		old.change(func(st *metav1.OrderStatus) {
			st.State = apistate.OrderFailed
			st.Error = "it was replaced by a later order, from the cluster or from ashlar machine upgrade"
		})
	}
	o := &order{status: &metav1.OrderStatus{Id: m.GetId(), State: apistate.OrderRunning}, upgrade: m.GetUpgrade(), stop: m.GetStop(), restartGateway: restartGateway}
	s.orders = append(s.orders[max(len(s.orders)+1-ordersMax, 0):], o)
	s.log.Info("accepted an order", zap.Stringer("order", m))
	switch {
	case o.upgrade != nil:
		s.begin(o, s.upgrade)
	case o.stop != nil:
		s.begin(o, s.stopRoles)
	default:
		s.begin(o, func(context.Context, *order) error {
			return fmt.Errorf("version %s does not know this kind of order: upgrade the machine", ownBuild().Version)
		})
	}
}

// begin cancels the work on the previous order, and runs work in a goroutine when that has ended.
func (s *supervisor) begin(o *order, work func(context.Context, *order) error) {
	s.cancelWork()
	ctx, cancel := context.WithCancel(context.Background())
	previous := s.working
	done := make(chan struct{})
	s.cancelWork, s.working = cancel, done
	go func() { // ends with the loop
		defer close(done)
		if previous != nil {
			<-previous
		}
		err := work(ctx, o)
		if ctx.Err() != nil || errors.Is(err, reexec.ErrStopping) { // replaced, or to be repeated after the restart
			return
		}
		s.post(func() { s.finish(o, err) })
	}()
}

// finish ends an order that is still running.
func (s *supervisor) finish(o *order, err error) {
	o.change(func(st *metav1.OrderStatus) {
		if err != nil {
			st.State, st.Error = apistate.OrderFailed, err.Error()
			s.log.Error("an order has failed", zap.String("id", st.GetId()), zap.String("step", st.GetStep()), zap.Error(err))
			return
		}
		st.State = apistate.OrderDone
		st.Step = ""
		s.log.Info("an order is done", zap.String("id", st.GetId()))
	})
}

// setStep names the current step of an order.
func (o *order) setStep(step string) { o.change(func(st *metav1.OrderStatus) { st.Step = step }) }

// call runs f in the loop and waits for it, unless ctx is done first.
func (s *supervisor) call(ctx context.Context, f func()) error {
	result := make(chan error, 1)
	select {
	case s.events <- func() {
		err := ctx.Err()
		if err == nil {
			f()
		}
		result <- err
	}:
		return <-result
	case <-ctx.Done():
		return ctx.Err()
	case <-s.done:
		return reexec.ErrStopping
	}
}

// until runs f in the loop repeatedly, until it returns true or an error.
func (s *supervisor) until(ctx context.Context, f func() (bool, error)) error {
	return wait.Until(ctx, tickEvery/5, func() (done bool, err error) {
		if ended := s.call(ctx, func() { done, err = f() }); ended != nil {
			return false, ended
		}
		return done, err
	})
}

// stopRoles carries out a StopOrder.
func (s *supervisor) stopRoles(ctx context.Context, o *order) error {
	roles := o.stop.GetRoles()
	if i := slices.IndexFunc(roles, func(r string) bool { _, known := stopOrder[r]; return !known }); i >= 0 {
		return fmt.Errorf("version %s does not know the role %q: upgrade the machine", ownBuild().Version, roles[i])
	}
	if slices.Contains(roles, roleGateway) { // orders do not name the worker
		roles = append(slices.Clone(roles), roleWorker)
	}
	if err := s.until(ctx, func() (bool, error) {
		o.setStep("waiting for the other machines")
		return true, s.recordStop(o)
	}); err != nil {
		return err
	}
	_ = wait.Sleep(ctx, min(time.Duration(o.stop.GetDelayMs())*time.Millisecond, stopDelayMax))
	if err := s.call(ctx, func() {
		s.stopped = roles
		s.stoppedAt = time.Now()
	}); err != nil {
		return err
	}
	err := s.until(ctx, func() (bool, error) {
		var stuck error
		for _, p := range s.processes {
			switch {
			case s.stuck(p) && slices.Contains(roles, p.spec.role):
				stuck = fmt.Errorf("%s does not exit even after SIGKILL, probably because a disk hangs: see dmesg", p.spec.name)
			case slices.Contains(roles, p.spec.role):
				o.setStep("stopping " + p.spec.name)
				return false, nil
			}
		}
		s.finish(o, stuck)
		return true, nil
	})
	if err != nil || len(roles) == 0 {
		return err
	}
	began := time.Now()
	return s.until(ctx, func() (bool, error) {
		if len(s.wanted()) > 0 {
			return true, nil
		}
		if s.acknowledged.Load() == o.status || time.Since(began) > lastReportMax {
			s.log.Info("exiting, because the cluster shuts down: to start again, run systemctl start ashlar")
			s.end()
		}
		return false, nil
	})
}

// recordStop fails a StopOrder that was meant for an earlier run of the supervisor, and otherwise remembers its id for the
// later runs.
func (s *supervisor) recordStop(o *order) error {
	file := s.cfg.runFile("stop-orders")
	text, _ := os.ReadFile(file)
	ids := strings.Fields(string(text))
	id := fmt.Sprintf("%x", o.status.GetId())
	if run := o.stop.GetRun(); run != "" && run != s.runID || slices.Contains(ids, id) {
		return errors.New("the machine was started after the shutdown had begun, so it keeps running")
	}
	ids = append(ids[max(len(ids)+1-ordersMax, 0):], id)
	if err := replaceFile(file, []byte(strings.Join(ids, "\n")+"\n")); err != nil {
		s.log.Warn("cannot record the order to stop", zap.Error(err))
	}
	return nil
}
