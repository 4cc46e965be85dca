// Package vfstest has the file systems of tests. Mem keeps its files in memory, and its Crash loses whatever the contract of
// package vfs allows. NewFault adds errors, short writes and flipped bits to any file system.
package vfstest
