package inventory

import (
	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/control/apistate"
	"github.com/ashlar-storage/ashlar/metaserver/internal/names"
)

// Give sets the order for the machine with an id, until the term ends. It replaces any other. The caller must not modify o.
func (v *Inventory) Give(machine string, o *metav1.MachineOrder) {
	v.mu.Lock()
	defer v.mu.Unlock()
	v.mu.orders[machine] = o
}

// Withdraw stops sending the order with an id. A supervisor that has received it still completes it.
func (v *Inventory) Withdraw(machine, order string) {
	v.mu.Lock()
	defer v.mu.Unlock()
	if v.mu.orders[machine].GetId() == order {
		delete(v.mu.orders, machine)
	}
}

// OrderStatus returns the state of an order in the machine's last report of this term, however old that is, because a
// supervisor exits after the last StopOrder. It returns nil if that report does not show the order.
func (v *Inventory) OrderStatus(machine, order string) *metav1.OrderStatus {
	v.mu.RLock()
	defer v.mu.RUnlock()
	if s := v.mu.supervisors[machine]; s != nil && s.GetOrder().GetId() == order {
		return s.GetOrder()
	}
	return nil
}

// Pending returns the order for the reply to a machine's report, or nil. An order that has ended is forgotten, so that a
// supervisor that restarts does not get it again.
func (v *Inventory) Pending(machine string) *metav1.MachineOrder {
	v.mu.Lock()
	defer v.mu.Unlock()
	if s := v.mu.supervisors[machine]; s != nil && s.GetOrder().GetId() == v.mu.orders[machine].GetId() && s.GetOrder().GetState() != apistate.OrderRunning {
		delete(v.mu.orders, machine)
	}
	return v.mu.orders[machine]
}

func cleanStatus(s *metav1.OrderStatus) *metav1.OrderStatus {
	if s == nil {
		return nil
	}
	return &metav1.OrderStatus{
		Id: names.Clean(s.GetId(), idMax), State: names.Clean(s.GetState(), wordMax), Step: names.Clean(s.GetStep(), textMax),
		Error: names.Clean(s.GetError(), errorMax), HandedOver: s.GetHandedOver(), PauseMs: s.GetPauseMs(), DroppedSessions: s.GetDroppedSessions(),
	}
}

func cleanInstalled(b *metav1.InstalledBinary) *metav1.InstalledBinary {
	if b == nil {
		return nil
	}
	return &metav1.InstalledBinary{
		Version: names.Clean(b.GetVersion(), textMax), Level: b.GetLevel(), Error: names.Clean(b.GetError(), errorMax), Pending: b.GetPending(),
	}
}

func cleanHandover(h *metav1.GatewayHandover) *metav1.GatewayHandover {
	if h == nil {
		return nil
	}
	return &metav1.GatewayHandover{
		Attempt: h.GetAttempt(), Refusal: names.Clean(h.GetRefusal(), errorMax), PauseMs: h.GetPauseMs(), DroppedSessions: h.GetDroppedSessions(),
	}
}
