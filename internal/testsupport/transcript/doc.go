// Package transcript runs ashlar's commands and faults against internal/testsupport/testcluster, in virtual time. Only tests import it.
//
// A transcript is a file in the format of github.com/cockroachdb/datadriven: each step is followed by its output.
//
//	cluster small metaserver.trash-keep=1m
//	----
//
//	ashlar volume create data --size 1GiB | grep Size
//	----
//	Size:           1GiB
//
// Run runs files, and "go test -run TestTranscripts/NAME -rewrite" replaces their output with the present one. Go code
// runs the same steps with Script.Do, and Script.String prints them as a file.
//
// # Steps
//
//	cluster [small] [open] [KEY=VALUE...]  starts a cluster: testcluster.Default, or Small. The keys are name (a, b, ...), metaservers,
//	                                       chunkservers, gateways, workers, disk (a size), seed, and configuration keys
//	                                       such as metaserver.recover-after. The word two-replicas creates the default pool with two
//	on NAME STEP                           runs a step on another cluster than the first
//	ashlar ARGUMENT...                     runs a command as root on machine-1
//	terminal ashlar ARGUMENT...            runs it on a terminal, where a user takes 20 s to type each line of the input
//	background ashlar ARGUMENT...          runs it beside the next steps
//	foreground, interrupt                  wait for that command and show its output; the second presses Ctrl-C first
//	sleep DURATION
//	wait [DURATION] STEP                   repeats a step until it succeeds; the default limit is 5m
//	healthy, alarm ID, no-alarm ID, ready DAEMON
//	                                       conditions for wait
//
//	stop|start|kill DAEMON...              meta-1, chunkserver-1, gateway-1, worker-1, etcd; active is the active metaserver
//	power-off|power-on|partition MACHINE...
//	freeze MACHINE                         is partition, and stops the clock of its leases, as a hypervisor can
//	isolate DAEMON..., cut DAEMON DAEMON, heal
//	delay DAEMON DAEMON DURATION           makes the packets between them late, until heal
//	impair MACHINE FAULT [MACHINE|port]    half breaks its links to all machines and etcd, or to one machine, until heal; port
//	                                       includes its hosts. A FAULT is large-packets, no-send, no-receive, loss, slow,
//	                                       flap-fast, flap or flap-slow: see simnet.Fault
//	impair GATEWAY FAULT                   half breaks the link to its hosts, until heal
//	rate MBITS                             limits the ports of all machines; 0 removes the limit
//	outage DURATION MACHINE...             takes their ports down, and returns when they are up again
//	unplug GATEWAY...                      takes the link from its portal, until heal
//	cut-hosts GATEWAY...                   drops the packets of hosts, until heal; the portal keeps its link
//	system-disk MACHINE PERCENT            makes the machine report that usage; 0 ends the reports
//	wipe etcd|METASERVER...                ends it, and deletes its data
//	clock MACHINE|all AHEAD                steps wall clocks to that distance from the true time, such as 3h or -72h
//	slow-etcd DURATION                     delays each write
//	disk CHUNKSERVER FAULT                 slow DURATION, fail, fail-reads (of blocks), full-below (thin storage), repair,
//	                                       fill [LEAVE], unfill, resize SIZE,
//	                                       damage PATTERN OFFSET, encrypt MAPPING, zone ZONE (restarts the chunkserver there), lose,
//	                                       or put-back; the last two kill the chunkserver
//	agent MACHINE...                       starts a disk agent; the disk with the id N gets the serial number DISK-N
//	drive MACHINE SERIAL CHANGE            plug [SIZE] (a blank one), plug-used, plug-disk ID (with the data of that disk), pull,
//	                                       plug-raw (with unknown data), worn, failing, or no-smart
//	drain|undrain|forget ID                calls the API to drain a chunkserver, to cancel that, or to remove one that is drained
//	drained ID                             a condition for wait
//	add machine [metaserver]
//	add gateway|worker|metaserver MACHINE
//	add disk MACHINE [KEY=VALUE...]        starts another chunkserver
//
//	write|verify VOLUME PATTERN [OFFSET [LENGTH]]
//	                                       I/O of host-1, by default 64KiB at 0; the first binds the volume. A pattern is any
//	                                       name, and depends on the offset. The pattern zero is all zeros
//	unmap VOLUME OFFSET LENGTH
//	path VOLUME GATEWAY                    makes the host use that gateway next
//	logout VOLUME                          ends the session; the next I/O binds the volume again
//
//	echo WORD..., cat [FILE]               "cat > FILE" stores the step's input
//	mask REGEXP [TEXT]                     is the filter mask for all later steps
//	hide ages|times|backups|hex|disks...   masks those kinds of text in all later steps
//	ls PATTERN, rm PATTERN
//	env NAME=VALUE, cd DIR                 a file with such a step does not run in parallel with others
//
// Words are split and quoted as in a shell, but none may start with "=". The lines between a step and "----" are its
// standard input. $DIR is an empty directory, and the output shows it by that name. $META lists the metaservers.
//
// # Output
//
// The output is stdout, then stderr with the prefix "stderr: ", then the exit status unless it is 0. Lines on stderr that
// start with "waiting for" depend on timing, and are left out. A step other than ashlar that fails also fails the file.
//
// The order of goroutines varies, and with it ids, leaders, byte counts and times. So select or mask the output, with
// "2>&1", "2>/dev/null", ">/dev/null" or "> FILE", and with filters for stdout:
//
//	| grep [-v] [-o] REGEXP   without -v, the step fails if no line matches
//	| mask REGEXP [TEXT]      replaces each match, by default with "_"; ${1} is the first group
//	| columns NAME...         selects columns of a table by their headings
//	| json PATH...            selects values, as in 0.name or alarms.*.id
//	| sort, | uniq, | head N, | count, | squeeze (runs of spaces)
//	| set NAME                stores the text in $NAME
//
// # Environment
//
// Isolate changes the process's environment: times are in UTC, there are no contexts, and the
// variables that commands read are unset. Commands that change the machine on which they run are refused.
package transcript
