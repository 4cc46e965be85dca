// Package smart reads the health of a SATA, SAS or NVMe drive from the JSON output of smartctl 7.0 or later.
//
// A drive is failing if one of these applies:
//
//   - Its self-assessment fails. A warning about the environment does not count: NVMe's temperature bit, and SCSI's
//     sense code 0Bh. Neither does SCSI's test prediction, 5Dh/FFh.
//   - A pre-failure ATA attribute, other than a temperature, is at or below the maker's threshold now.
//   - It is a hard disk with at least 10 pending or 100 reallocated sectors. A few of either are common, and a write
//     repairs a pending sector. SSDs retire blocks as they age, and count them in units of their own.
//
// Otherwise it is worn if it has used at least 90 % of its rated life, ok if it has assessed itself, and else unknown.
//
// The temperature and the number of media errors are only reported. That number covers the drive's whole life, and
// grows with each read of the same bad sector. Entries in the error and self-test logs, and attributes that have failed
// in the past, are ignored.
//
// The meaning of an ATA attribute's number depends on the maker, so attributes are found by the name that smartctl's
// drive database gives them.
package smart
