//go:build e2e

package browser

// machines looks at the one machine of the cluster, and asks for a join command.
func machines(b *tab) {
	b.open("/sign-in")
	b.paste("Token", b.admin("user", "create", "carl", "--role", "admin"))
	b.press("Sign in with the token", "carl (admin)")
	b.open("/machines", "Add a machine")
	b.toggle("metaserver")
	b.press("Show the join command", "Run this as root on the new machine", "ashlar setup --join ashlar1.")
	b.check("machines-join")
	b.open("/audit", "Create machine token", "roles chunkserver, gateway")
	b.open("/machines")
	b.press(b.eval(`document.querySelector("tbody a").textContent`), "valid until", "chunkserver 4", "gateway-2")
	b.check("machine")
	b.press("Remove machine", "its certificate is revoked")
	b.fill("Type", "another")
	b.press("Remove", "Nothing was changed")
}

// catchUp shows a cluster after the reboot of a machine.
func catchUp(b *tab) {
	const next = "only m2; m3 after the catch-up, in about 3 min"
	b.fakeCluster("catch-up.json")
	b.open("/", "catch-up", "12 GiB of about 48 GiB", next)
	b.check("catch-up-overview")
	b.open("/machines", next, "ashlar machine ok-to-stop m1")
	b.check("catch-up-machines")
}

// deadMachine shows three machines, of which one is down and one has a failing daemon. "ashlar dev" has only one machine.
func deadMachine(b *tab) {
	f := b.fakeCluster("dead-machine.json")
	b.open("/", "2 problems", "Machines 2 of 3 up", "exchange-01.corp.example.com no path")
	b.await(`!document.body.innerText.includes("A chunkserver is down")`)
	b.check("dead-overview")
	b.press("Remove machine m2", "The machine is down")
	b.check("dead-remove-machine")
	b.press("Cancel", "Machine m2 is down", "etcd voting member", "serial S3Z9NB0K20123", "25 %")
	b.check("dead-machine")
	b.press("m2 /dev/nvme1n1", "as last reported 1 TiB of 4 TiB", "/dev/nvme1n1", "Example 4 TB")
	b.check("dead-disk")
	b.open("/remove?kind=chunkserver&name=1", "Its data (1 TiB) moves to other disks first")
	b.press("Machines", "degraded")
	b.check("dead-machines")
	b.press("m3", "/srv/ashlar/disk-2 is not mounted", "failed")
	b.check("failing-daemon")
	b.press("Diagram", "exchange-01 no path", "machine, down", "metaserver m2")
	b.check("dead-cluster")
	b.press("Disks")
	b.check("dead-disks")
	b.press("Remove m2 /dev/nvme1n1", "Its 100 replicas are rebuilt")
	b.press("Hosts", "no path", "lost: m2 (gateway down)")

	f.load("open.json")
	b.open("/", "Healthy")
	b.press("Machines", "This cluster is open")
	b.check("open-machines")
}
