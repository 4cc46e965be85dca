// Package diskagent is the part of a machine that needs root: it mounts the machine's disks by their UUIDs, takes in disks of
// the cluster that are plugged in, reports devices and their health to the active metaserver, formats drives on request,
// and erases those of removed disks. systemd runs it as ashlar-disks.service.
// Without systemd, "ashlar machine run" starts it.
//
// Rules:
//
//  1. The disks in the machine's table are mounted without a metaserver, and with a full system disk. Nothing that the agent does
//     is needed for I/O afterwards.
//  2. A device is formatted only for an order that came over TLS, if it is the only drive with the order's serial number, and if
//     package disks finds it unused and without a signature.
//  3. Another device is mounted only if it is a whole drive that the cluster knows by its UUID, a recent reply says that it is
//     available, and it has not stayed visible here while another machine used it. Until then only its header is read.
//  4. A disk leaves the machine only on a positive answer: its chunkserver is removed or may stop for good, or the disk is missing
//     here and has registered from another machine.
//  5. A mounted disk is detached only when the kernel has removed its device or, a few times, shut down its file system.
//  6. Changes exclude "ashlar setup" and "ashlar disk", and happen only while the service starts or runs.
//  7. Only a mounted disk of the machine gets a new key, and only one that the metaserver calls saved.
//  8. A device is erased only if this machine has released it with nothing but the data of a chunkserver, and a recent reply says
//     that the device is still that chunkserver's, which is removed for good and may be erased. The metaserver says so only of a
//     disk that has worked until all its data was confirmed elsewhere.
//
// The files:
//
//	command.go          the process
//	agent.go            one pass over the machine
//	own.go              the disks in the machine's configuration
//	remount.go          file systems that have shut down
//	others.go           the other devices
//	orders.go           formatting a drive
//	erase.go            erasing the drive of a removed disk
//	keys.go             replacing the key of an encrypted disk
//	report.go health.go the connection to the cluster; SMART
package diskagent
