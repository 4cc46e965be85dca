// Package upgrade runs rolling upgrades: it has one machine after another switch to the version that is installed on it.
// A downgrade is the same procedure. Step decides, without I/O or a clock, and the Controller stores its decisions and
// gives the orders.
//
//	upgrade/current    Record: the current or last upgrade
//
// Backups omit the table.
//
// Invariants:
//
//  1. At most one machine is restarting. An order is stored before it is given, and stays in the record until the
//     machine has reported its end, has nothing left to restart, or is removed. That holds across failovers, Cancel and
//     a new Start.
//  2. An order is offered only while stopping its machine costs no quorum, unless the cluster could never keep that
//     quorum and the administrator has accepted it. The check is repeated until the machine has taken the order.
//  3. No order follows a problem until an administrator resumes.
//  4. The machines' reports say who has to restart, not the record. A machine that reboots or joins needs no special
//     case, and a lost record costs only another Start.
//  5. Neighboring releases take turns in writing the record. Each keeps the fields that it does not know, and does
//     nothing in a state or phase that it does not know.
//  6. The feature level does not rise during an upgrade.
package upgrade
