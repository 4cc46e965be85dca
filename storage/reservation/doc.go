// Package reservation implements the reservations of one logical unit as a pure state machine. A state and a request
// yield the next state, the response, and the nexuses to notify. It uses no clock, storage or network.
//
//	request ──► State.Apply ──► Result{State, Status, Changed, Narrowed}
//	                              └─ State.Events: the nexuses to notify, the unit attention, and whether to abort their commands
//
// Persistent reservations (SPC-4 5.13) cover the whole logical unit; the element scope is obsolete. A registration
// belongs to an I_T nexus: an initiator port (name and ISID) and a target port. Registrations last as long as the
// volume. Their storage is replicated, so a power loss does not clear them, with or without APTPL.
//
// # Targets
//
// A volume can be in several targets, and an initiator port may be logged in to two of them at one gateway, which makes
// two nexuses. A stored registration may lack its target, and a nexus without a target matches all targets:
//
//   - A registration or RESERVE without a target applies to every nexus that matches otherwise, so the same hosts stay
//     protected.
//   - Such a registration takes the target of the next nexus that re-registers, and then belongs to that nexus alone.
//   - A request without a target applies to the matching registration, whatever its target.
//
// # Other state
//
// A State also holds SPC-2 reservations (RESERVE and RELEASE), which end with their nexus or on a reset. The two kinds
// are mutually exclusive, as SPC-2 5.5.1 and SPC-3 5.6.3 require, without the CRH exceptions.
//
// It also holds what else all gateways of the logical unit must know: the settings of the Control mode page (Modes),
// and a SANITIZE that the previous release has left unfinished.
//
// # Fencing
//
// A Result is Narrowed if some nexus may do less than before, if PREEMPT AND ABORT or a reset aborted commands, or if the
// medium became write protected. The volume's access generation must then increase together with the state. The store
// thus rejects commands that were checked against the previous state, and they are checked again.
//
// It is also Narrowed if a nexus loses its key or the reservation through another nexus, even if it may do as much as
// before. The store can thus tell a gateway whether a host still has what the gateway's state says.
//
// A State is immutable. Apply copies the parts that it changes, and its result may share the rest.
package reservation
