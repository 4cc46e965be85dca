// Package scenario has only tests. Each follows an administrator and hosts through a situation, with the real commands
// and daemons in virtual time: see the packages transcript and testcluster.
//
// A failed test prints its commands as a transcript. With -short, the costly tests are skipped.
package scenario
