// Package hosts simulates several initiators that share a volume through two gateways. It looks for an old write of one
// host that overwrites a newer write of another. It relies on package sim, which shows that a copyset behaves as one
// state machine under all lower-level faults.
//
//	cluster   hosts, gateways with the real volume client, and models of the store, the metaserver and its mover
//	nemesis   injects the faults
//	checker   checks the guarantees
//
// # Reproducing a failure
//
//	SIM_SEED=17 SIM_SEEDS=1 SIM_LOG=1 go test -tags invariants -run 'TestHosts$' -v ./chunkserver/internal/sim/hosts
//
// Delays are derived from the seed, the time and a key, so they do not depend on goroutine order. Two thirds of the
// seeds reproduce a run to the nanosecond. The others depend on map iteration order in the code under test, so run a
// failing seed several times.
//
// # Reading a trace
//
// SIM_LOG=1 prints the events with their simulated time in seconds. A finding lists the commands on the block before
// the impossible response. Each write has a unique value, which can be searched for in the trace.
//
//	0.030903 copyset 2: initiator 3 writes 2 in epoch 1.0 to copy 1: OK   epoch 1, generation 0
//	9.845827 gateway 1 does not reach chunkservers [0 1 2] for 1.2s       a fault
//
// # Adding a fault, a check or a deliberate bug
//
//   - A fault is a case in Nemesis.fault. It must be over before Nemesis.Run returns.
//   - A check of responses belongs in Checker.Findings. A check at another moment reports with Cluster.FindLocked.
//   - A deliberate bug is a constant in cluster/bugs.go and a method that the model calls where it acts. TestHostsBugs
//     fails until some seed finds it.
package hosts
