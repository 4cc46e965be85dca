// Package sim tests chunkservers by deterministic simulation: whole clusters run under faults, on simulated time,
// network and disks. A seed decides every choice, and repeats a run exactly.
//
//	cluster   the simulated cluster: chunkservers with the product's code, a metaserver, clients
//	nemesis   the faults, and checker: the promises
//	sim       joins them to a run, with a deliberate bug if a test asks for one
//	loop      runs goroutines one at a time on simulated time
//	hosts     another simulation: hosts that share a volume through two gateways
//
// # Run a seed again
//
// A test that fails says how. A change of the code gives a seed another run, so use the commit that failed.
//
//	SIM_SEED=1240 SIM_SEEDS=1 SIM_LOG=1 go test -tags invariants -run 'TestSim$' -v ./chunkserver/internal/sim
//
// SIM_SEED alone runs 500 seeds from there on. "make sim" runs more.
//
// # Read its trace
//
// SIM_LOG=1 prints the events with their simulated time in seconds. FOUND is the broken promise. The state of all peers
// at that moment follows.
//
//	 1.2697 client 4: [60 0] write 1 to 120+8: OK          called in step 60: value 1 to 8 sectors from 120 on
//	 9.0311 partition 4 of chunkserver 3                   a fault
//	11.3884 chunkserver 1 serves [6816 0] read 96+1 at 28  at the applied index 28
//	32.5221 FOUND at 32.5221s: the history of copyset 7 is not linearizable (112 operations)
//
// # Add a fault, a check, a deliberate bug
//
//   - A fault is a case of Nemesis.fault, and Nemesis.Heal ends it. A fault of disks is a cluster.Illness and a case of
//     Disks.Fault.
//   - A check is a method of Checker that Check calls after the last fault. A check at another moment is called by a
//     hook (cluster.Hooks, newSimulation). It reports with Cluster.Find.
//   - A deliberate bug is a constant in bugs.go and a case in the hook where it acts. TestSimBugs fails until some
//     seed finds the bug. Its first seed stands in sim_test.go and in docs/bugs.md.
package sim
