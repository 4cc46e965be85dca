// Package life is a seeded random test of a cluster's life, in virtual time. It has only tests.
//
// A seed selects some kinds of operations and faults, and mixes them in a few incidents. After each incident an
// administrator who knows only the status repairs the cluster. The test checks five properties:
//
//	data      volumes, snapshots, backups and standbys equal a model, and each copy is from one instant; a COMPARE AND WRITE
//	          is atomic and takes effect once; a fenced host changes nothing; a command fails, or waits for more than 10 s,
//	          only where the manual says so; a damaged backup yields zeroes only in the ranges that it lists, and gets a mark
//	catalog   names, trash states, bindings, LUNs and access lists equal the model. A metadata restore may lose only the changes
//	          that the copysets have had no time to learn of
//	status    "healthy" means that a write succeeds, redundancy is complete and backups are on time; no alarm is false;
//	          each alarm is in one incident; what an incident says about I/O is what the hosts experience, and a stalled
//	          command is a critical incident
//	remedies  following the incidents ends in a healthy cluster, and discards no data that was recoverable
//	work      all work ends, and all space comes back
//
// Copies of a cluster (copies_test.go), and credentials that were revoked after a metadata backup (revocations_test.go), have
// seeded tests of their own.
//
// Each volume has two hosts, which prefer different gateways. They run from its creation to its deletion, also while they
// are unbound or preempted, and through metadata restores. They write blocks in several chunks in a fixed order, and share a
// counter (workload_test.go). A command that names their volume makes them write faster. A host has one session at a time,
// and waits 30 s for a gateway that does not respond. In the seeds with half-broken links (links_test.go), the first host of
// each volume is a Linux multipath host instead. Their ports also have a rate, and short outages.
//
// The seeds with metadata restores also have a host group with three LUNs and two readers (group_test.go). Between a metadata
// backup and its restore, volumes are renamed, deleted, undeleted, remapped and replaced by their clones, and hosts gain and
// lose access (changes_test.go). If no incident has had such a restore, the life ends with one. During and after the
// reconciliation, the readers try each LUN. They may get only the current data of the volume that was mapped there last, and
// only if they are allowed.
//
// In the seeds with the feature "two replicas", the pools have two, mostly on two machines beside a witness. A missing disk then
// excuses a wait only if it may have the only current copy, or if no metaserver can order a takeover (takeovers_test.go).
//
// The seeds with the feature "wrong times" step the wall clock of one machine or of all, by minutes to years in both directions
// (clocks_test.go). VOLUME@latest must have the newest data, no snapshot may expire early, no expired token may work again,
// and a metaserver with a disputed clock has to step down. They also freeze machines with their clocks, and run chunkservers on
// earlier copies of their disks (vm_test.go). No read may be stale. A host at a frozen gateway soon waits for a write, so only the
// chunkservers' simulator finds a leader that trusts its stopped clock.
//
// Hosts choose their data so that a checksum does not identify it. In two thirds of the blocks, all versions have the same
// CRC32C, and in half of those it is that of zeros (history_test.go). The test compares the bytes.
//
// excuses_test.go lists all reasons for which their commands may wait or fail, each with its place in the manual.
// alarms_test.go lists the causes of each alarm. Do not add an excuse that the manual does not give.
//
// # Running it
//
// Seeds 1 to 8 share all kinds of faults among them, and each checks that its share has really happened. "make test" runs one
// of them, and CI all of them and the transcripts in testdata. Seeds 9 to 16 do the same with two replicas; CI runs two of
// them. "make soak PART=life" runs new seeds for a given time, and with WITH='two replicas' only those with that feature.
//
// A failing seed leaves its output, the daemons' log, and a transcript (see package transcript) with what happened in
// comments. To make that a test, copy it to testdata and delete the steps that it does not need. The order of goroutines
// varies, so a failure may need several runs to return:
//
//	go test -tags invariants -run 'TestSeed$' -count 5 ./test/life -life.seed 17
//
// A seed that passes logs how its moves have ended, and which faults have met one that was running.
//
// "make soak PART=bugs" tests the test. It builds the daemons with each bug of bugs_test.go, and runs seeds until one finds it.
//
// # Steps
//
// These steps print nothing, and fail only if a property is violated. A HOST is host-1 or host-2.
//
//	life SETTING...        starts the cluster, as the step "cluster" does, and its model
//	second-pool            adds the pool "second", with a disk in each of the first three machines
//	multipath              makes host-1 of each later volume a multipath host
//	do STEP                runs a command or a fault of package transcript, which may fail. The word backup~N stands for
//	                       one of the listed backups; 0 is the newest
//	io write|unmap|read VOLUME BLOCK COUNT
//	                       I/O in blocks of 4 KiB, by the hosts in turn. After a second, it continues in the background
//	io burst VOLUME SEED COUNT
//	                       runs that many random reads, writes and unmaps, one after the other
//	io fill VOLUME         writes the volume from its start, until there is no space
//	io path VOLUME         makes the hosts with one session change their gateways
//	lock VOLUME HOST       sends a COMPARE AND WRITE, and does not wait for the response
//	reserve VOLUME HOST    registers both hosts, and lets one take a reservation that admits only registered hosts
//	fence preempt|preempt-and-abort VOLUME HOST
//	                       lets the other host remove its registration
//	fence unbind VOLUME HOST...
//	                       runs "volume unbind". After each fence, the first host tries to write
//	readmit VOLUME         binds and registers the hosts again
//	latency DURATION       makes each sync of a healthy disk take that long, until the next settle, so that a move takes time
//	damage VOLUME BLOCK CHUNKSERVER...
//	                       flips a bit in the copies of a block
//	bucket add             adds the repository offsite, on an S3 server that stores its objects in $DIR/repository
//	bucket fail SEED       makes a fifth of its requests fail, time out or take effect late, until the next settle
//	repository away|back   unmounts or mounts the directory $DIR/repository
//	spoil flip|remove data|index N
//	                       flips a bit in a pack or an index, or removes it. N selects the object and the bit
//	save-metadata DELAY FILE
//	                       takes a metadata backup in the background, during the next steps
//	lose-metadata [FILE]   wipes etcd. The administrator restores FILE, or else the copy that the status names
//	expire-token           lets a user's token expire. It is tried again from the first step of a clock on
//	copy-disk CHUNKSERVER  keeps a copy of its disk
//	revert CHUNKSERVER DURATION
//	                       runs it on that copy for some time, and leaves it down with its own disk
//	read-luns              lets the readers try each LUN of the target iqn.2026-01.example.test:group. The model follows
//	                       "target map" and "target unmap" with --lun, and "target allow" and "target deny" with --initiator
//	pause DURATION         watches the status
//	impact                 tries the I/O that the status says continues, or is stalled
//	remedy                 follows one remedy of an incident
//	repair                 follows the remedies until the status is healthy, and checks that it is true
//	settle                 repairs, ends the remaining faults, waits for all work, reads at each LUN, readmits the hosts,
//	                       and compares all data with the model
//	free-all               deletes all volumes and backups, and waits for their space
package life
