// Package gotgt tests package gateway/gotgt with an iSCSI initiator and a whole cluster. It has only tests.
//
// gotgt listens on all addresses, so the test runs itself again in a network namespace. The cluster runs in virtual
// time, so no timeout depends on the machine's speed. The race detector would report races within gotgt, and therefore
// does not run the test.
package gotgt
