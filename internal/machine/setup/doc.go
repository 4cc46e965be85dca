// Package setup turns a machine into a member of a cluster, and changes it later: it checks the machine, prepares its
// disks, writes machine.yaml, and starts the service that package machine implements.
//
// A setup has these steps. Only the machine that creates the cluster takes those in brackets.
//
//  1. Check the machine, and ask the cluster whether it would accept the machine (plan.go).
//  2. Write setup.json, next to machine.yaml (journal.go).
//  3. Exchange the token for a certificate [or create the seal key and mark etcd as new].
//  4. Prepare the disks, and write machine.yaml (setup.go).
//  5. Start the service, [close the cluster and create the user admin,] and wait for the daemons (finish.go).
//  6. Print the result, and remove setup.json.
//
// A machine that recovers a cluster from its disks takes other steps (recover.go). One that is a copy of another machine
// can only be reset (copy.go).
//
// The disks are prepared by package disks. The passphrases of encrypted ones come from the cluster's disk key (disk_keys.go).
//
// AddDisks (disk_add.go) and DiskRemoval (disk_remove.go) change the disks of a machine that is set up.
//
// Invariants:
//
//  1. A setup that fails in step 1 has changed nothing, and its token is still unused.
//  2. While setup.json exists, the same command continues the setup. Each step can be repeated, and is durable before
//     the next one starts.
//  3. The file is removed only after the admin's password was printed. The password is stored nowhere else, so a
//     setup that continues sets a new one.
//  4. A machine with machine.yaml and without setup.json is set up, and the same command changes nothing there.
//  5. Setup never takes over data or keys that it finds, except the disks of the cluster that it joins or recovers. It deletes a
//     chunkserver's data only if the cluster has no volumes (Reset), or has removed that chunkserver (Options.Erase).
//  6. setup.json and the file of an interrupted reset can be much older than the data. Neither permits deleting what
//     daemons have stored since.
package setup
