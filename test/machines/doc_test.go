// Package machines tests the installation of a cluster with the commands that an administrator types. Each machine has
// its own network, mount, host name and PID namespaces, and its own disks. The tests need root and the build tag e2e.
package machines
