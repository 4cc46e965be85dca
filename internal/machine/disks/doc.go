// Package disks finds, checks, formats, encrypts and mounts the disks of a machine's chunkservers. Host.Check turns a
// Request into a Plan, and Plan.Apply carries it out. The package neither calls the cluster nor controls the machine's
// service: the commands in package setup and the disk agent do.
//
// Invariants:
//
//  1. Check changes nothing. Identifying a disk can replay the log of its file system, as any mount does, and
//     cryptsetup repairs one copy of a LUKS header from the other.
//  2. A device is formatted only on request, and only if every probe has succeeded and found it unused and without a
//     signature. The one exception is a format of our own that did not finish; see format.go and luks.go. A device that is
//     not blank also needs Request.Erase.
//  3. Nothing else erases data, except Erase and EraseDrive, whose callers name the owner. ForgetKeys wipes only disks
//     without data.
//  4. A disk is known by the UUID in its superblock or LUKS header. The content of its file system never hides it.
//     A new file system leaves the end of its device free. For one that does not, packaging/61-ashlar-disks.rules corrects udev.
//  5. After an interruption at any point, Check and Apply with the same request finish the work.
//
// The files:
//
//	plan.go             the request and the plan; the numbers of disks
//	dir.go probe.go     whether a directory or a device can be used
//	identity.go         the UUID of a disk
//	format.go mount.go  formatting a device; mounting and unmounting it
//	erase.go            erasing the device of a removed disk
//	table.go fstab.go   the devices that ashlar mounts; those that the administrator mounts
//	scan.go             the devices that are not in use
//	luks.go keys.go     encryption; passphrases and key files
//	owner.go            changing a directory that the service's user owns
//	find.go state.go    searching for the data of chunkservers; the state of a disk that the machine has
package disks
