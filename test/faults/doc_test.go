// Package faults kills and stops real daemons, partitions their network, and fills or corrupts their disks, while hosts
// write and verify. It also tests what else needs real processes but no foreign initiator: closed clusters, backups to an
// S3 server, standbys, imports and monitoring. The tests need the build tag e2e, and some need root.
//
//	fault_history_test.go                    linearizability of blocks that hosts share through two gateways
//	fault_trust_test.go, strangers_test.go   closed clusters (mutual TLS and tokens), set up by fleet_test.go
//	fault_backup_*_test.go                   backups and restores while requests to the bucket fail
//	ransomware_test.go                       the manual's runbook, on a bucket with object lock
//	standby_*_test.go                        the loss of a site that has a standby
//
// Environment, besides that of internal/testsupport/e2e:
//
//	E2E_ROUNDS   rounds of TestFaultKillAll (default 4) and TestFaultVolumeMove (5)
//	E2E_SEED     seed of the tests of backups (default 1)
//	E2E_RATE     runs TestStandbyLag with that many writes a second; E2E_MIB is the size of its volume (default 1024),
//	             and E2E_FORMAT the format of its repository (default 2)
//	E2E_QUIET=1  the machine is otherwise idle: TestFaultBackground uses a larger volume and also checks p99
package faults
