// Package life is a seeded random test of a cluster's life, in virtual time. It has only tests.
//
// A seed selects some kinds of operations and faults, and mixes them in a few incidents. After each incident an
// administrator who knows only the status repairs the cluster. The test checks four properties:
//
//	data      volumes, snapshots, backups and standbys equal a model, and I/O completes while the faults are tolerable;
//	          a damaged backup yields zeroes only in the ranges that it lists, and gets a mark
//	status    "healthy" means that a write succeeds, redundancy is complete and backups are on time; no alarm is false;
//	          each alarm is in one incident, and what an incident says about I/O is true
//	remedies  following the incidents ends in a healthy cluster, and discards no data that was recoverable
//	work      all work ends, and all space comes back
//
// "make soak-life" runs seeds for a given time. A failing seed leaves its output, the daemons' log, and a transcript
// (see package transcript) with what happened in comments. To make that a test, copy it to testdata and delete the steps
// that it does not need. The order of goroutines varies, so a failure may need several runs to return:
//
//	go test -tags invariants -run 'TestSeed$' -count 5 ./test/life -life.seed 17
//
// A seed with the feature "moves" also logs how its moves have ended, and which faults have met one that was running.
//
// # Steps
//
// These steps print nothing, and fail only if a property is violated.
//
//	life SETTING...        starts the cluster, as the step "cluster" does, and its model
//	second-pool            adds the pool "second", with a disk in each of the first three machines
//	do STEP                runs a command or a fault of package transcript, which may fail. The word backup~N stands for
//	                       one of the listed backups; 0 is the newest
//	io write|unmap|read VOLUME BLOCK COUNT
//	                       I/O in blocks of 4 KiB. After a second, it continues in the background
//	io path VOLUME         makes the host use its next gateway
//	io burst VOLUME SEED COUNT
//	                       runs that many random reads, writes and unmaps, one after the other
//	latency DURATION       makes each sync of a healthy disk take that long, until the next settle, so that a move takes time
//	damage VOLUME BLOCK CHUNKSERVER...
//	                       flips a bit in the copies of a block
//	repository away|back   unmounts or mounts the directory $DIR/repository
//	spoil flip|remove data|index N
//	                       flips a bit in a pack or an index, or removes it. N selects the object and the bit
//	lose-metadata [FILE]   wipes etcd. The administrator restores FILE, or else the copy that the status names
//	pause DURATION         watches the status
//	remedy                 follows one remedy of an incident
//	repair                 follows the remedies until the status is healthy, and checks that it is true
//	settle                 repairs, ends the remaining faults, waits for all work, and compares all data with the model
//	free-all               deletes all volumes and backups, and waits for their space
package life
