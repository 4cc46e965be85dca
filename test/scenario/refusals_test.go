package scenario

import (
	"fmt"
	"net/url"
	"regexp"
	"strings"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/testsupport/rig/initiator"
)

// harmful is an operation that every interface has to refuse.
type harmful struct {
	name string
	// reason is a part of the refusal. The command's has flag too, which makes it succeed.
	reason, flag  string
	command       string
	method, body  string
	address, form string
}

// harmfulOperations are for the cluster of TestHarmIsRefused. HOST, OTHER, GROUP and SPARE stand for iSCSI names, and
// BOUND for the id of that volume.
var harmfulOperations = []harmful{
	{
		"reuse a LUN", "could overwrite the new volume", "--force", "target map spare new --lun 0",
		"Admin/MapLUN", `{"iqn": "SPARE", "lun": 0, "volume": "new"}`, "/target?iqn=SPARE", "do=map&volume=new&lun=0",
	},
	{
		"map a bound volume", "another writer", "--shared", "target map spare bound",
		"Admin/MapVolumes", `{"iqn": "spare", "volumes": ["bound"]}`, "/add-volumes?iqn=SPARE", "do=map&volume=BOUND",
	},
	{
		"map a group's volume at a chosen LUN", "another writer", "--shared", "target map spare a --lun 7",
		"Admin/MapLUN", `{"iqn": "SPARE", "lun": 7, "volume": "a"}`, "/target?iqn=SPARE", "do=map&volume=a&lun=7",
	},
	{
		"bind a group's volume", "another writer", "--shared", "volume bind b --to OTHER",
		"Admin/BindVolume", `{"volume": "b", "host": "other"}`, "/bind?name=b", "do=bind&host=OTHER",
	},
	{
		"allow a host in a second target", "another writer", "--shared", "target allow empty --host OTHER",
		"Admin/AllowHosts", `{"iqn": "empty", "hosts": [{"initiator": "OTHER"}]}`, "/add-hosts?iqn=empty", "do=allow&pick=OTHER",
	},
	{
		"remove a member's secret while adding a host", "replaces or removes the CHAP credentials", "--yes",
		"target allow spare --host OTHER --host OTHER.new --no-chap",
		"Admin/AllowHosts", `{"iqn": "spare", "hosts": [{"initiator": "OTHER"}], "noChap": true}`, "/add-hosts?iqn=SPARE", "do=allow&pick=OTHER&chap=none",
	},
	{
		"open a group", "*", "--yes", "target allow spare --initiator '*'",
		"Admin/AllowInitiator", `{"iqn": "SPARE", "initiator": {"name": "*"}}`, "/target?iqn=SPARE", "do=allow&host=*",
	},
	{
		"roll back under a disconnected host", "have not logged out", "--attached", "volume rollback bound --to s",
		"Admin/RollbackVolume", `{"name": "bound", "snapshot": "s"}`, "/confirm?loss=rollback&name=bound&snapshot=s", "do=confirm&typed=bound",
	},
	{
		"unbind a disconnected host", "have not logged out", "--yes", "volume unbind bound",
		"Admin/UnbindVolume", `{"volume": "bound"}`, "/confirm?loss=unbind&name=bound&host=host-1", "do=confirm&typed=bound",
	},
	{
		"clear a reservation", "have not logged out", "--yes", "volume reservation clear a",
		"Admin/ClearVolumeReservation", `{"name": "a"}`, "/confirm?loss=clear-reservation&name=a", "do=confirm&typed=a&shown=HOST",
	},
	{
		"unmap", "have not logged out", "--yes", "target unmap group b",
		"Admin/UnmapLUN", `{"iqn": "GROUP", "lun": 1}`, "/confirm?loss=unmap&name=b&iqn=GROUP", "do=confirm&typed=b",
	},
	{
		"deny", "have not logged out", "--yes", "target deny group --host HOST",
		"Admin/DenyInitiator", `{"iqn": "GROUP", "initiator": "HOST"}`, "/remove?kind=host&iqn=GROUP&name=HOST", "do=remove&typed=HOST",
	},
	{
		"grow far beyond the pool", "can never shrink", "--yes", "volume resize new --size 1T",
		"Admin/ResizeVolume", `{"name": "new", "size": 1099511627776}`, "/volume?name=new", "do=resize&size=1T",
	},
	{
		"format unknown data", "has unknown data", "--erase", "disk add RAW --yes",
		"Admin/AddDisk", `{"machine": "machine-2", "serial": "RAW", "id": "api"}`, "/add-disk?machine=machine-2&serial=RAW", "do=add&id=console",
	},
	{
		"give a user existing volumes", "already", "--existing", "user create tenant --role operator --prefix new",
		"Trust/CreateUser", `{"name": "tenant", "role": "operator", "prefix": "new"}`, "/users", "do=create&user=tenant&role=operator&prefix=new&days=1",
	},
	{
		"remove a running machine", "is running", "--yes", "machine remove machine-3",
		"Trust/RemoveMachine", `{"name": "machine-3"}`, "/remove?kind=machine&name=machine-3", "do=remove&typed=machine-3",
	},
}

// createGroup creates a host group, and returns its iSCSI name.
func (r *rack) createGroup(arguments string) string {
	r.t.Helper()
	var group struct{ IQN string }
	r.decode("target create "+arguments, &group)
	return group.IQN
}

// TestHarmIsRefused: the command line without a terminal, the HTTP API and the console refuse the same operations, and change
// nothing. The flag that a refusal names makes the command succeed.
func TestHarmIsRefused(t *testing.T) {
	scenario(t, func(t *testing.T) {
		const other = targetPrefix + "other"
		r := newRack(t, "small workers=0")
		for _, name := range []string{"a", "b", "c", "bound", "old", "new"} {
			r.CreateVolume(name, 16*mib)
		}
		group := r.createGroup("group --no-chap --host " + hostName)
		spare := r.createGroup("spare --host " + other)
		r.createGroup("empty")
		for _, command := range []string{"target map group a b c", "target map empty c", "target map spare old", "target unmap spare old"} {
			r.run("%s", command)
		}
		s, err := initiator.Dial(t.Context(), initiator.Config{Portal: r.Gateways[0].Address, Target: group, Name: hostName})
		must(t, err)
		t.Cleanup(s.Close)
		must(t, s.Ready(t.Context()))
		must(t, clusterNode{s, t}.reserveOut(t.Context(), 6)) // REGISTER AND IGNORE EXISTING KEY
		r.script.Must("write bound one")
		r.run("volume snapshot create bound --name s")
		disconnected, err := r.script.Host("bound")
		must(t, err)
		disconnected.Close()
		for _, step := range []string{"agent machine-2", "drive machine-2 RAW plug-raw", "sleep 10s"} {
			r.script.Must("%s", step)
		}

		token := strings.TrimSpace(r.run("user create admin --role admin"))
		d := r.startConsole(consoleAddress)
		cookie := d.signIn("do=token&token=" + url.QueryEscape(token))
		bound := fmt.Sprint(r.shown("bound").GetId())
		fill := strings.NewReplacer("HOST", hostName, "OTHER", other, "GROUP", group, "SPARE", spare, "BOUND", bound).Replace
		state := func() string {
			return r.run("target list -o json") + r.run("volume list | columns NAME SIZE") + r.run("volume snapshot list bound | count") +
				r.run("volume reservation show a -o json") + r.run("disk list | columns ID") + r.run("machine list | count") + r.run("user list | count")
		}
		for _, h := range harmfulOperations {
			t.Log(h.name)
			before := state()
			r.refused(fill(h.command), h.reason, h.flag)
			d.ask("/ashlar.meta.v1."+h.method, fill(h.body), 400, h.reason, "Authorization", "Bearer "+token) //nolint:bodyclose // ask has closed it
			d.ask(fill(h.address), fill(h.form), 400, h.reason, "Cookie", cookie)                             //nolint:bodyclose // ask has closed it
			if after := state(); after != before {
				t.Fatalf("%s was refused, but has changed\n%s\nto\n%s", h.name, before, after)
			}
			r.run("%s %s", fill(h.command), h.flag)
		}
	})
}

// TestConsoleOffersConsent: after a refusal, the form has the checkbox that its message names, and a command through the console asks.
func TestConsoleOffersConsent(t *testing.T) {
	scenario(t, func(t *testing.T) {
		r := newRack(t, "small open workers=0")
		r.volume("db", "16MiB")
		r.logIn(targetPrefix+"db", 1).ready()
		r.script.Must("sleep 2s")
		d := r.startConsole("127.0.0.1:7490")
		says(t, r.script.Do("terminal ashlar target unmap "+targetPrefix+"db db --api "+d.url+"\nno").Stderr, "have not logged out", `type "yes"`)

		page := "/confirm?loss=unmap&name=db&iqn=" + targetPrefix + "db"
		form := url.Values{"do": {"confirm"}, "typed": {"db"}}
		says(t, d.submit(page, form), "choose “Continue anyway”", `type="checkbox" name="confirmed"`)
		form.Set("confirmed", "on")
		says(t, d.submit(page, form), "Volume unmapped")
	})
}

// TestHoldersSurviveFailures: a host counts until it has logged out at each of its gateways, whatever fails meanwhile.
func TestHoldersSurviveFailures(t *testing.T) {
	scenario(t, func(t *testing.T) {
		const rollback = "volume rollback db --to s"
		r := newRack(t, "small workers=0 gateways=2")
		r.volume("db", "16MiB")
		r.run("volume snapshot create db --name s")
		logIn := func(gateway int) *initiator.Session {
			s, err := initiator.Dial(t.Context(), initiator.Config{Portal: r.Gateways[gateway].Address, Target: targetPrefix + "db", Name: hostName})
			must(t, err)
			t.Cleanup(s.Close)
			return s
		}
		crash := func() {
			s := logIn(0)
			must(t, s.Ready(t.Context()))
			must(t, s.Read(t.Context(), 0, 512, make([]byte, 512)))
			s.Close()
		}
		logIn(0).Logout(t.Context())
		r.run(rollback + " --keep-as first")

		probe := logIn(0) // like iscsi-ls -s, which never logs out
		must(t, probe.Ready(t.Context()))
		_, _, err := probe.Capacity(t.Context())
		must(t, err)
		probe.Close()
		r.run(rollback + " --keep-as probed")

		crash() // between two reports
		r.refused(rollback, "have not logged out", hostName)
		for _, step := range []string{"sleep 2s", "kill gateway-1", "start gateway-1", "sleep 3m"} {
			r.script.Must("%s", step)
		}
		r.restartMetaservers()
		r.healthy()
		r.refused(rollback, "have not logged out", hostName)
		logIn(1).Logout(t.Context())
		r.refused(rollback, "have not logged out", hostName)

		logIn(0).Logout(t.Context())
		r.run(rollback + " --keep-as second")

		crash()
		r.script.Must("sleep 2s")
		r.run("target deny %sdb --host %s --yes", targetPrefix, hostName)
		r.run("target allow %sdb --no-chap --initiator %s", targetPrefix, hostName)
		r.run(rollback + " --keep-as third")
	})
}

// TestNamingKeepsAccess: a host that uses a target through * gets no secret without a confirmation, because it could not reconnect.
func TestNamingKeepsAccess(t *testing.T) {
	scenario(t, func(t *testing.T) {
		r := newRack(t, "small workers=0")
		r.CreateVolume("db", mib)
		group := r.createGroup("group")
		r.run("target map group db")
		r.run("target allow group --initiator '*'")
		r.logIn(group, 1).ready()
		r.script.Must("sleep 2s")

		r.run("target allow group --initiator %s.absent", hostName)
		for _, flag := range []string{"--initiator", "--host"} {
			r.refused("target allow group "+flag+" "+hostName, "cannot reconnect", hostName, "--yes")
		}
		r.logIn(group, 2).ready()
		for _, flag := range []string{"--no-chap", "--yes"} {
			r.run("target allow group --initiator %s %s", hostName, flag)
			r.run("target deny group --initiator %s", hostName)
		}
	})
}

// TestBindingsGetSecrets: a new binding needs the host's secret, which is the same for all its volumes. A limited user learns
// neither that one nor that of another user.
func TestBindingsGetSecrets(t *testing.T) {
	scenario(t, func(t *testing.T) {
		r := newRack(t, "small workers=0")
		for _, name := range []string{"a", "b", "t-given", "t-one", "t-two"} {
			r.CreateVolume(name, mib)
		}
		type binding struct {
			Target string
			User   string `json:"chap_user"`
			Secret string `json:"chap_secret"`
		}
		bind := func(volume, flags string) (b binding) {
			r.decode("volume bind "+volume+" --to "+hostName+flags, &b)
			return b
		}
		a := bind("a", "")
		login := initiator.Config{Portal: r.Gateways[0].Address, Target: a.Target, Name: hostName}
		if s, err := initiator.Dial(t.Context(), login); err == nil {
			s.Close()
			t.Error("a host has logged in without a secret")
		}
		login.ChapUser, login.ChapSecret = a.User, a.Secret
		s, err := initiator.Dial(t.Context(), login)
		must(t, err)
		s.Close()
		if bind("a", "") != a || bind("b", "").Secret != a.Secret || bind("t-given", "").Secret != a.Secret {
			t.Error("the host has several secrets")
		}
		says(t, r.run("volume bind a --to %s --commands linux", hostName), a.Secret)
		says(t, r.run("volume bind a --to %s --commands qemu", hostName), a.Secret)
		saysNot(t, r.run("volume bind a --to %s 2>&1", hostName)+r.run("cluster audit -o json"), a.Secret)

		r.run("user create tenant --role operator --prefix t- --existing > $DIR/token")
		d := r.startConsole(consoleAddress)
		one, two := bind("t-one", " "+d.flags()), bind("t-two", " "+d.flags())
		if one.Secret == "" || one.Secret == a.Secret || two.Secret != one.Secret || bind("t-given", " "+d.flags()).Secret != "" {
			t.Errorf("the limited user has got %+v and %+v", one, two)
		}
		cookie := d.signIn("do=token&token=" + url.QueryEscape(strings.TrimSpace(r.script.Must("cat $DIR/token"))))
		d.ask("/connect?name=t-one&host="+hostName, "", 200, one.Secret, "Cookie", cookie)             //nolint:bodyclose // ask has closed it
		d.ask("/connect?name=t-given&host="+hostName, "", 200, "It asks for a CHAP", "Cookie", cookie) //nolint:bodyclose // ask has closed it
	})
}

// TestEarlierAccessIsListed: access in old records keeps working, and the status names it until a request has chosen it.
func TestEarlierAccessIsListed(t *testing.T) {
	scenario(t, func(t *testing.T) {
		const sharing, open = "not in one group can write to db", "can log in as " + hostName
		r := newRack(t, "small workers=0")
		r.volume("db", "16MiB")
		r.run("volume bind db --to %sother --shared", targetPrefix)
		saysNot(t, r.run("cluster status --verbose"), sharing, open)

		r.rewriteMetadata(regexp.MustCompile(`,"(shared|no_chap)":true`), "")
		says(t, r.run("cluster status --verbose"), sharing, open)
		r.logIn(targetPrefix+"db", 1).ready()
		says(t, r.run("target allow %sdb --host %s.second", targetPrefix, hostName), "second (CHAP")

		r.run("target map %sdb db --shared", targetPrefix)
		r.run("target allow %sdb --initiator %s --no-chap", targetPrefix, hostName)
		saysNot(t, r.run("cluster status --verbose"), sharing, open)
	})
}

// rewriteMetadata replaces text in the records of targets and access lists, behind the metaservers.
func (r *rack) rewriteMetadata(old *regexp.Regexp, next string) {
	r.t.Helper()
	etcd := r.Etcd.Client()
	all, err := etcd.Get(r.t.Context(), "/ashlar/", clientv3.WithPrefix())
	must(r.t, err)
	for _, kv := range all.Kvs {
		if key := string(kv.Key); strings.Contains(key, "/target/") || strings.Contains(key, "/grant/") {
			_, err = etcd.Put(r.t.Context(), key, old.ReplaceAllString(string(kv.Value), next))
			must(r.t, err)
		}
	}
	r.restartMetaservers()
	r.healthy()
}

// TestFencingDuringUpgrade: a driver that does not know the field confirmed can fence a host until the upgrade is finished.
func TestFencingDuringUpgrade(t *testing.T) {
	scenario(t, func(t *testing.T) {
		r := newRack(t, "small open workers=0")
		r.lowerLevel()
		r.CreateVolume("db", mib)
		r.script.Must("write db one")
		r.refused("volume unbind db", "have not logged out")
		_, err := r.Admin.UnbindVolume(t.Context(), &metav1.UnbindVolumeRequest{Volume: "db"})
		must(t, err)
	})
}

// lowerLevel sets a new cluster to feature level 8.
func (r *rack) lowerLevel() {
	r.t.Helper()
	etcd := r.Etcd.Client()
	keys, err := etcd.Get(r.t.Context(), "/ashlar/", clientv3.WithPrefix(), clientv3.WithKeysOnly())
	must(r.t, err)
	for _, kv := range keys.Kvs {
		if strings.HasSuffix(string(kv.Key), "/format") {
			_, err = etcd.Put(r.t.Context(), string(kv.Key), "8")
			must(r.t, err)
		}
	}
	r.restartMetaservers()
	r.healthy()
}
