// Package trustrpc admits the calls to a metaserver (admit.go), and serves the service Trust: machines, users, settings
// and the audit log. Package auth has the records, and storage/trust the table of rights.
package trustrpc
