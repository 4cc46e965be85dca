// Package disks is empty. It remains because releases have it, so that a program that imports it still compiles.
//
// Deprecated: the tests of disk faults are in test/scenario.
package disks
